package etcd

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/url"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/diagnosis/startnote"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/sys/logqueue"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// runEtcd runs a member with etcd's settings v. It calls read to reload the settings after SIGHUP.
func runEtcd(
	ctx context.Context, std cmdutil.Streams, v etcdValues, warnings []startupWarning, read func() (etcdValues, error),
) (err error) {
	var hasServed atomic.Bool
	noteServing := func(context.Context, *server.Server) error {
		hasServed.Store(true)
		go startnote.Succeed(v.text("name")) // a home directory can hang
		return nil
	}
	defer func() {
		if err != nil && !hasServed.Load() {
			members, _ := v.members() // an invalid list names nobody
			v.reportFailedStart(ctx, members, err)
		}
	}()
	level := new(slog.LevelVar)
	log, closeLog, err := v.logger(std, level)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeLog()) }()
	log = logqueue.Wrap(log) // with one queue, the diagnosis also sees the warnings about certificates
	defer logqueue.Flush(log)
	log.Info("starting member with etcd settings", "etcd-version", etcdVersion, "concord-version", concord.Version,
		"name", v.text("name"), "data-dir", v.text("data-dir"))
	for _, n := range warnings {
		log.Warn(n.text, n.args...)
	}
	started, err := v.prepareDataDir(log)
	if err != nil {
		return err
	}
	opts, err := v.memberOptions(log, started)
	if err != nil {
		return err
	}
	limits, err := etcdLimits()
	if err != nil {
		return err
	}
	m := process.Member{
		Dir: v.text("data-dir"), Server: v.serverConfig(log), Limits: limits,
		Cluster: func(node *concord.Node) kv.Cluster { return etcdCluster{node, v} },
		Serving: func(node *concord.Node) []process.Task {
			if err := backup.KeepEtcdOut(v.text("data-dir")); err != nil {
				log.Warn("etcd would start without data in this data directory", "error", err)
			}
			return []process.Task{noteServing, v.logReady(node, log)}
		},
		NextStartFault: func() string { return v.nextStartFault(read) },
	}
	if v.enabled("enable-distributed-tracing") {
		m.Traces = new(v.tracing())
	}
	l := etcdListeners{v: v, log: log}
	if err := l.openAll(); err != nil {
		return errors.Join(err, l.close())
	}
	m.Server.Listeners, m.Server.LogLevel = l.clients, level
	m.Options = append(opts, concord.PeerListener(peerListener{mergeListeners(l.peers), &l}))
	sd := process.NewSystemd()
	if cmdutil.ReloadOnHangup() {
		sd.Reload = func() error { return v.reload(level, read) }
	}
	defer sd.Start(ctx, log)()
	_, err = m.Run(ctx, sd)
	return errors.Join(err, l.close())
}

func (v etcdValues) logReady(node *concord.Node, log *slog.Logger) process.Task {
	return func(ctx context.Context, _ *server.Server) error {
		if node.Ready(ctx) == nil {
			// Tools such as Testcontainers wait for this message or for this status in the log of
			// etcd.
			log.Info("ready to serve client requests", "urls", v.text("listen-client-urls"), "status", "SERVING")
		}
		return nil
	}
}

// memberOptions returns the options for concord.Open: those from nodeOptions, plus the option for
// TLS between members, if configured.
func (v etcdValues) memberOptions(log *slog.Logger, started bool) ([]concord.Option, error) {
	opts, err := v.nodeOptions(log, started)
	if err != nil {
		return nil, err
	}
	peers, err := v.peerTLS(log)
	if err != nil || peers == nil {
		return opts, err
	}
	return append(opts, concord.PeerTLS(peers.Server, peers.Client)), nil
}

// etcdLimits returns Concord's defaults for the limits that have no flag in etcd.
// CONCORD_MEMORY_LIMIT and CONCORD_MOVE_CLIENTS_WITHIN change two of them.
func etcdLimits() (l process.Limits, err error) {
	l.Memory = cmp.Or(os.Getenv(envvar.MemoryLimit), process.DefaultMemoryLimit)
	if text := os.Getenv(envvar.MoveClientsWithin); text != "" {
		l.Dismissal, err = duration.Parse(text)
		if err != nil {
			return l, usererr.Usagef("invalid value %q for %s: %w", text, envvar.MoveClientsWithin, err)
		}
	}
	return l, l.Check()
}

// etcdCluster wraps a Node, and provides the values of etcd's flags --strict-reconfig-check and
// --max-learners.
type etcdCluster struct {
	*concord.Node
	values etcdValues
}

// MemberRules returns the values of --strict-reconfig-check and --max-learners. Package etcdapi
// calls it.
func (s etcdCluster) MemberRules() (strict bool, maxLearners int) {
	return s.values.enabled("strict-reconfig-check"), int(s.values.number("max-learners"))
}

// prepareDataDir checks the data directory. With --force-new-cluster, it removes all other members
// from the cluster. started is true if the directory contains a member of a cluster.
func (v etcdValues) prepareDataDir(log *slog.Logger) (started bool, err error) {
	dir := v.text("data-dir")
	if started, err = backup.Started(dir); err != nil {
		return false, err
	}
	if err := checkNoEtcdData(dir, started); err != nil || !started {
		return false, err
	}
	if v.enabled("force-new-cluster") {
		r, err := backup.Recover(dir, time.Time{}) // as in etcd, the revision does not change
		if err != nil {
			return true, err
		}
		log.Warn("removed all other members from the cluster", "removed-members", len(r.Removed),
			"uncommitted-entries", r.Uncommitted, "revision", r.Status.Revision)
		if len(r.Removed) > 0 && len(r.Lines()) > 0 {
			log.Warn("these credentials remain; repeat any revocation that only the other members had", "credentials", r.Lines())
		}
	}
	return true, nil
}

// etcdListeners contains the listeners of a member.
type etcdListeners struct {
	v   etcdValues
	log *slog.Logger

	clients, peers []net.Listener
}

func (l *etcdListeners) openAll() error {
	cfg, err := l.v.clientTLS(l.log)
	if err != nil {
		return err
	}
	first := server.Everything
	if len(l.v.urls("listen-client-http-urls")) > 0 {
		first = server.OnlyGRPC
	}
	for _, flag := range []struct {
		name string
		what server.Serving
	}{{"listen-client-urls", first}, {"listen-client-http-urls", server.OnlyHTTP}, {"listen-metrics-urls", server.OnlyHealth}} {
		urls := l.v.urls(flag.name)
		for _, u := range urls {
			other := u
			other.Scheme = map[string]string{"http": "https", "https": "http"}[u.Scheme]
			both := slices.Contains(urls, other) // one listener accepts both schemes
			if both && !usesTLS(&u) {
				continue
			}
			if err := l.openClient(&u, cfg, flag.what, both); err != nil {
				return fmt.Errorf("--%s: %w", flag.name, err)
			}
		}
	}
	return l.openPeers()
}

func (l *etcdListeners) openPeers() error {
	l.peers = nil
	for _, u := range l.v.urls("listen-peer-urls") {
		peers, err := l.listen(&u)
		if err != nil {
			return fmt.Errorf("--listen-peer-urls: %w", err)
		}
		l.peers = append(l.peers, peers)
	}
	return nil
}

type peerListener struct {
	net.Listener
	listeners *etcdListeners
}

// Again implements [concord.PeerListener]. It opens the listeners for peer connections again after
// the member has closed them.
func (p peerListener) Again() (net.Listener, error) {
	if err := p.listeners.openPeers(); err != nil {
		return nil, err
	}
	return mergeListeners(p.listeners.peers), nil
}

func (l *etcdListeners) openClient(u *url.URL, cfg *tls.Config, what server.Serving, optionalTLS bool) error {
	switch {
	case usesTLS(u) && cfg == nil:
		return usererr.Usagef("TLS key/cert (--cert-file, --key-file) must be provided for client url %s with HTTPS scheme", u.String())
	case !usesTLS(u) && cfg != nil:
		l.log.Warn("ignoring certificates for a URL with the scheme http", "url", u.String())
		cfg = nil
	case !usesTLS(u):
		cfg = nil
	}
	raw, err := l.listen(u)
	if err != nil {
		return err
	}
	listen := server.Listen
	if optionalTLS {
		listen = server.ListenOptionalTLS
	}
	l.clients = append(l.clients, listen(raw, cfg, what))
	return nil
}

// listen listens on one URL.
func (l *etcdListeners) listen(u *url.URL) (net.Listener, error) {
	reusePort, reuseAddress := l.v.enabled("socket-reuse-port"), l.v.enabled("socket-reuse-address")
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		failed := c.Control(func(fd uintptr) { err = process.ReuseSocket(fd, reusePort, reuseAddress) })
		return errors.Join(failed, err)
	}}
	if u.Scheme == "unix" || u.Scheme == "unixs" {
		path := u.Host + u.Path
		if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSocket {
			if err := os.Remove(path); err != nil { // a killed process has left this socket file
				return nil, err
			}
		}
		return net.Listen("unix", path)
	}
	if host := u.Hostname(); host != "localhost" && net.ParseIP(host) == nil {
		return nil, usererr.Usagef("expected IP in URL for binding (%s)", u.String())
	}
	return config.Listen(context.Background(), "tcp", u.Host)
}

func (l *etcdListeners) close() error {
	var errs []error
	for _, x := range append(l.clients, l.peers...) {
		if err := x.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func mergeListeners(listeners []net.Listener) net.Listener {
	if len(listeners) == 1 {
		return listeners[0]
	}
	m := &mergedListener{Listener: listeners[0], all: listeners, conns: make(chan acceptResult), done: make(chan struct{})}
	for _, l := range listeners {
		m.running.Go(func() { m.accept(l) })
	}
	return m
}

type acceptResult struct {
	conn net.Conn
	err  error
}

// mergedListener accepts connections from several listeners. Its address is the address of the
// first listener.
type mergedListener struct {
	net.Listener
	all     []net.Listener
	conns   chan acceptResult
	done    chan struct{}
	once    sync.Once
	running sync.WaitGroup
}

func (m *mergedListener) accept(l net.Listener) {
	for {
		conn, err := l.Accept()
		select {
		case m.conns <- acceptResult{conn, err}:
		case <-m.done:
			if err == nil {
				_ = conn.Close()
			}
			return
		}
	}
}

func (m *mergedListener) Accept() (net.Conn, error) {
	select {
	case a := <-m.conns:
		return a.conn, a.err
	case <-m.done:
		return nil, net.ErrClosed
	}
}

func (m *mergedListener) Close() error {
	var errs []error
	m.once.Do(func() {
		close(m.done)
		for _, l := range m.all {
			errs = append(errs, l.Close())
		}
		m.running.Wait()
	})
	return errors.Join(errs...)
}
