package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/diagnosis/startnote"
	"github.com/concord-kv/concord/internal/sys/logqueue"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// ServeOptions describes the process in which [Serve] runs.
type ServeOptions struct {
	Stderr io.Writer // receives the log
	// ReloadOnHangup makes SIGHUP load the log level, certificates and secrets again.
	ReloadOnHangup bool
}

// Serve runs a member with the settings s until ctx ends or the member stops.
func Serve(ctx context.Context, s Settings, opts ServeOptions) error {
	hasReadFiles := s.ReportIfStartHangs(ctx, "")
	defer hasReadFiles()
	if err := s.Check(); err != nil {
		return err
	}
	log, level, err := process.NewLogger(opts.Stderr, s.Log.Level, s.Log.Format)
	if err != nil {
		return err
	}
	log = logqueue.Wrap(log) // one queue for the member and its server keeps their lines in order
	defer logqueue.Flush(log)
	p := &memberProcess{stderr: opts.Stderr, log: log, level: level, systemd: process.NewSystemd()}
	if err := p.prepare(&s); err != nil {
		return err
	}
	hasReadFiles()
	if opts.ReloadOnHangup {
		p.systemd.Reload = func() error { return s.reload(level) }
	}
	defer p.systemd.Start(ctx, log)()
	return p.serve(ctx, s)
}

// prepare loads the keys and certificates of the member, and warns of unsafe settings.
func (p *memberProcess) prepare(s *Settings) (err error) {
	if err := s.openKeys(); err != nil {
		return err
	}
	if p.secure, err = s.TLS.server(p.log, s.certificateHosts()); err != nil {
		return err
	}
	s.logSecurityWarnings(p.log)
	peers, _, _ := net.SplitHostPort(s.Peers.Addr)
	for _, addr := range s.Cluster.Advertise {
		if host, _, _ := net.SplitHostPort(addr); IsLoopback(host) && !IsLoopback(peers) {
			p.log.Warn("members on other machines cannot connect to the address in --peer-advertise", "address", addr)
		}
	}
	return nil
}

// serve runs the member until ctx ends or the member stops. If the member can continue with a new
// member ID, serve starts it again.
func (p *memberProcess) serve(ctx context.Context, s Settings) error {
	for {
		again, err := p.run(ctx, s)
		if !again {
			// After data loss, the member must be started with --rejoin. 'concord join' and
			// 'concord init' lack this flag, so tell the user how to set it in the settings file.
			if s.path != "" && kv.CodeOf(err) == kv.DataLoss && s.Cluster.Name != "" {
				err = kv.WithNextStep(err, "for --rejoin, add 'rejoin: true' to "+s.path+", and remove the line after the start")
			}
			return p.waitAfterRemoval(ctx, s, err)
		}
		// Warn that this member was removed. Skip the warning for ErrRemovedWhileAbsent, which
		// concord.Open has already logged.
		if errors.Is(err, concord.ErrRemoved) && !errors.Is(err, concord.ErrRemovedWhileAbsent) {
			p.log.Warn("the cluster removed this member while it was stopped; joining as a new member", "error", err)
		}
	}
}

// memberProcess contains the state that is kept when a member restarts within this process.
type memberProcess struct {
	stderr  io.Writer // nil if all output goes to log
	log     *slog.Logger
	level   *slog.LevelVar
	secure  *tls.Config // for clients; nil without TLS
	systemd *process.Systemd
	app     *application // nil unless the member is embedded
}

// run runs a member until ctx ends or the member fails. It returns true if the caller must start
// over, with another data directory or as a new member.
func (p *memberProcess) run(ctx context.Context, s Settings) (again bool, err error) {
	if err := s.findMember(p.log); err != nil {
		return false, err
	}
	for _, l := range []net.Listener{s.clients, s.Cluster.listener} {
		if l != nil {
			defer l.Close() // for a start that fails before the member owns the listener
		}
	}
	if err := s.checkStrayData(); err != nil {
		return false, err
	}
	traces, err := s.Traces.config(s.Name)
	if err != nil {
		return false, err
	}
	var guessed []string
	if s.Cluster.JoinOnly && len(s.Cluster.Advertise) == 0 {
		if addrs := s.JoinedPeerAddrs(s.Cluster.Join); reachesNetwork(addrs) {
			s.Cluster.Advertise = addrs
			guessed = addrs
		}
	}
	opts, err := s.nodeOptions(p.log)
	if err != nil {
		return false, err
	}
	cfg, err := s.serverConfig(p)
	if err != nil {
		return false, err
	}
	clients := cfg.Listeners[0].Addr()
	if len(s.Advertise) == 0 {
		s.Advertise = s.defaultAdvertise(ctx, clients, p.secure, p.log)
	}
	m := process.Member{
		Dir: s.DataDir, Options: append(opts, concord.ClientAddrs(s.Advertise...)), Server: cfg, Limits: s.Limits, Traces: &traces,
		SharesProcess: s.embedded, NextStartFault: s.nextStartFault, GuessedAddrs: guessed,
	}
	if p.app != nil {
		p.app.forgetStart()
		m.Options = append(m.Options, p.app.Options...)
	}
	opened := false
	m.Serving = func(node *concord.Node) []process.Task {
		opened = true
		keysTask := s.attachKeys(node, p)
		node.Capabilities().ReportSettings(s.equal())
		logqueue.Flush(p.log) // the next line can bypass the queue
		s.reportClientAddr(p.stderr, p.log, node.Name(), clients)
		if !s.embedded {
			go startnote.Succeed(s.usualName()) // a home directory can hang
		}
		if s.OnServing != nil {
			s.OnServing()
		}
		startTask := s.authTask(node, p.log)
		if p.app != nil {
			startTask = p.app.after(startTask, node)
		}
		return append(s.Metrics.exporter(s.Name, p.log), keysTask, startTask, s.revocationsTask(node, p.log), s.Backups.task(node, p.log))
	}
	wasReady, err := m.Run(ctx, p.systemd)
	if !opened {
		canUseOtherDirectory := s.Cluster.findMember && s.Cluster.findPorts
		return canUseOtherDirectory && errors.Is(err, backup.ErrInUse), err
	}
	if errors.Is(err, concord.ErrRemovedWhileAbsent) || errors.Is(err, concord.ErrLostEntries) {
		return true, err
	}
	return s.Cluster.Name != "" && !wasReady && errors.Is(err, concord.ErrRemoved), err
}

func (s *Settings) serverConfig(p *memberProcess) (cfg server.Config, err error) {
	if s.clients == nil {
		if s.clients, err = net.Listen("tcp", s.ClientAddr); err != nil {
			return cfg, fmt.Errorf("--client-addr: %w", err)
		}
	}
	cfg = server.Config{
		Listeners: []net.Listener{s.clients}, TLS: p.secure, Logger: p.log, LogLevel: p.level, Limits: s.limits(),
		Auth: server.AuthConfig{Token: s.Auth.Token, Required: s.prod(), IssuerSecretsDir: s.Auth.IssuerSecretsDir}, JoinKeys: s.joinKeys,
	}
	s.Web.apply(&cfg, s.advertisedAddrs()...)
	cfg.Etcd.RequestTimeout = process.EtcdRequestTimeout(s.Timing.ElectionTimeout)
	cfg.HTTP.ConsoleName = s.Cluster.Name
	if err := s.Metrics.listen(&cfg); err != nil {
		return cfg, errors.Join(err, s.clients.Close())
	}
	return cfg, nil
}

// reportClientAddr prints the client address. It logs the address instead if stderr is nil or the
// log format is json.
func (s *Settings) reportClientAddr(stderr io.Writer, log *slog.Logger, name string, addr net.Addr) {
	if dir, err := filepath.Abs(s.DataDir); err == nil {
		s.DataDir = dir // the default depends on the current directory
	}
	if stderr == nil || s.Log.Format == "json" {
		log.Info("serving clients", "name", name, "address", addr.String(), "dir", s.DataDir)
		return
	}
	fmt.Fprintf(stderr, "member %s serves clients at %s, data directory %s\n", name, addr, s.DataDir)
}
