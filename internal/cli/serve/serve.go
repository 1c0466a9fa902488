// Package serve contains the commands that set up and run members, and the settings of a member.
package serve

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/daemon"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// NewServeCommand returns the command 'concord serve'.
func NewServeCommand(std cmdutil.Streams) *cobra.Command {
	settings := defaultServeSettings()
	var config string
	cmd := &cobra.Command{
		Use: "serve", Short: "Run one member",
		Long: "Run one member of a cluster. Use the same flags at every start.\n\n" +
			"  --cluster NAME  The members discover each other on the local network, or with --join.\n" +
			"  --peers LIST    The members are listed.\n" +
			"  neither         The member forms a cluster alone.\n\n" +
			"Each flag can also be set in the file of --config (YAML with the name of the flag as key),\n" +
			"or in the environment: --data-dir is CONCORD_DATA_DIR. A flag takes precedence over the\n" +
			"environment, and the environment over the file.",
		Example: "  concord serve --data-dir data\n" +
			"  concord serve --cluster demo --secret-file secret --data-dir data\n" +
			"  concord serve --name n1 --data-dir d1 --client-addr 127.0.0.1:2379 \\\n" +
			"    --peers n1=127.0.0.1:2380,n2=127.0.0.1:2480,n3=127.0.0.1:2580",
		Args: cobra.NoArgs,
	}
	addSettingFlags(cmd.Flags(), &settings)
	setSettingsGroup(cmd.Flags(), cmdutil.ClusterFlags, &settings.Cluster, &settings.Peers, &settings.Timing)
	setSettingsGroup(cmd.Flags(), cmdutil.AccessFlags, &settings.TLS, &settings.Auth, &settings.Web)
	setSettingsGroup(cmd.Flags(), cmdutil.ServiceFlags, &settings.Services)
	setSettingsGroup(cmd.Flags(), cmdutil.BackupFlags, &settings.Backups)
	setSettingsGroup(cmd.Flags(), cmdutil.LimitFlags, &settings.Requests, &settings.Limits)
	setSettingsGroup(cmd.Flags(), cmdutil.TelemetryFlags, &settings.Log, &settings.Metrics, &settings.Traces)
	cmd.Flags().StringVar(&config, "config", os.Getenv("CONCORD_CONFIG"), "settings file (CONCORD_CONFIG)")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := cmdutil.CheckFlagsNotEmpty(cmd.Flags(), "data-dir", "name", "cluster", "peers", "backup-to", "backup-recipient"); err != nil {
			return err
		}
		settings.Log.configured = configuredLogLevel(cmd.Flags(), config)
		if err := loadSettings(cmd.Flags(), &settings, config); err != nil {
			return err
		}
		return runServe(cmd.Context(), std, settings)
	}
	return cmd
}

func runServe(ctx context.Context, std cmdutil.Streams, s serveSettings) error {
	if err := s.check(); err != nil {
		return err
	}
	log, level, err := daemon.NewLogger(std, s.Log.Level, s.Log.Format)
	if err != nil {
		return err
	}
	secure, err := s.TLS.server(log, s.certificateHosts())
	if err != nil {
		return err
	}
	s.logSecurityWarnings(log)
	peers, _, _ := net.SplitHostPort(s.Peers.Addr)
	for _, addr := range s.Cluster.Advertise {
		if host, _, _ := net.SplitHostPort(addr); isLoopback(host) && !isLoopback(peers) {
			log.Warn("members on other machines cannot connect to the address in --peer-advertise", "address", addr)
		}
	}
	p := &memberProcess{std: std, log: log, level: level, secure: secure, systemd: NewSystemd()}
	p.systemd.Reload = func() error { return s.reload(level) }
	defer p.systemd.Start(ctx, log)()
	for {
		again, err := p.run(ctx, s)
		if !again {
			return p.waitAfterRemoval(ctx, s, err)
		}
		if errors.Is(err, concord.ErrRemoved) {
			log.Warn("the cluster removed this member while it was stopped; joining as a new member", "error", err)
		}
	}
}

// memberProcess contains the state that is kept when a member restarts within this process.
type memberProcess struct {
	std     cmdutil.Streams
	log     *slog.Logger
	level   *slog.LevelVar
	secure  *tls.Config // for clients; nil without TLS
	systemd *Systemd
}

// run runs a member until ctx ends or the member fails. If the result again is true, the caller
// must repeat the call. The next call selects another data directory, or joins the cluster as a new
// member.
func (p *memberProcess) run(ctx context.Context, s serveSettings) (again bool, err error) {
	if err := s.findMember(p.log); err != nil {
		return false, err
	}
	if err := s.checkStrayData(); err != nil {
		return false, err
	}
	endTraces, err := s.Traces.start(ctx, s.Name, p.log)
	if err != nil {
		return false, err
	}
	defer endTraces()
	if s.Cluster.JoinOnly {
		s.Cluster.Advertise = s.joinedPeerAddrs(s.Cluster.Join)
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
	node, starting, err := p.systemd.Open(ctx, s.DataDir, cfg, append(opts, concord.ClientAddrs(s.Advertise...)))
	if node == nil {
		return s.Cluster.findPorts && errors.Is(err, backup.ErrInUse), err
	}
	WaitUntilReady(ctx, node)
	starting.Stop()
	s.reportClientAddr(p.std, p.log, node.Name(), clients)
	if s.onServing != nil {
		s.onServing()
	}
	stopAuth, stopHeap := s.startAuthBootstrap(ctx, node, p.log), s.Limits.AdjustRuntime(node)
	served, err := serveNode(ctx, node, cfg, append(s.Metrics.exporter(s.Name, p.log), p.systemd.Follow(node), s.Backups.task(node, p.log))...)
	stopAuth()
	stopHeap()
	return s.Cluster.Name != "" && !served && errors.Is(err, concord.ErrRemoved), err
}

func (s *serveSettings) serverConfig(p *memberProcess) (cfg server.Config, err error) {
	if s.clients == nil {
		if s.clients, err = net.Listen("tcp", s.ClientAddr); err != nil {
			return cfg, fmt.Errorf("--client-addr: %w", err)
		}
	}
	cfg = server.Config{
		Listeners: []net.Listener{s.clients}, TLS: p.secure, Logger: p.log, LogLevel: p.level, Limits: s.limits(),
		Auth: server.AuthConfig{Token: s.Auth.Token, Required: s.prod()}, JoinKeys: s.joinKeys,
	}
	s.Limits.Apply(&cfg)
	s.Traces.Apply(&cfg)
	s.Web.apply(&cfg, s.advertisedAddrs()...)
	if err := s.Metrics.listen(&cfg); err != nil {
		return cfg, errors.Join(err, s.clients.Close())
	}
	return cfg, nil
}

// reportClientAddr prints the client address, or logs it if the log format is json.
func (s *serveSettings) reportClientAddr(std cmdutil.Streams, log *slog.Logger, name string, addr net.Addr) {
	if dir, err := filepath.Abs(s.DataDir); err == nil {
		s.DataDir = dir // the default depends on the current directory
	}
	if s.Log.Format == "json" {
		log.Info("serving clients", "name", name, "address", addr.String(), "dir", s.DataDir)
		return
	}
	fmt.Fprintf(std.Err, "member %s serves clients at %s, data directory %s\n", name, addr, s.DataDir)
}

// serveNode serves requests until ctx ends or node fails, and then closes node. served is true if
// node was ready at any time.
func serveNode(ctx context.Context, node *concord.Node, cfg server.Config, tasks ...serverTask) (served bool, err error) {
	ready := make(chan bool, 1)
	waitCtx, stop := context.WithCancel(ctx)
	go func() { ready <- node.Ready(waitCtx) == nil }()
	err = ServeClients(ctx, node, node, cfg, tasks...)
	stop()
	return <-ready, err
}

// serverTask is a function that runs at the same time as a server, until ctx ends.
type serverTask func(ctx context.Context, srv *server.Server) error

// ServeClients serves requests until ctx ends or node fails, and then closes node. Requests for
// membership changes are passed to the parameter cluster.
func ServeClients(ctx context.Context, node *concord.Node, cluster kv.Cluster, cfg server.Config, tasks ...serverTask) error {
	srv, err := server.New(node, cluster, cfg)
	if err != nil {
		return errors.Join(err, node.Close())
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return srv.Run(ctx) })
	group.Go(func() error {
		select {
		case <-node.Done():
			if err := node.Err(); err != nil {
				return err
			}
			return context.Canceled // the member has left its cluster
		case <-ctx.Done():
			return nil
		}
	})
	for _, run := range tasks {
		group.Go(func() error { return run(ctx, srv) })
	}
	err = group.Wait()
	if errors.Is(err, context.Canceled) {
		err = nil
	}
	return errors.Join(err, node.Close())
}

// WaitUntilReady waits until node has applied all committed entries. Until then, its state can be
// outdated; for example, authentication can still be disabled in it. If there is no quorum,
// WaitUntilReady returns after five seconds, as etcd does. The member then serves the requests that
// need no quorum.
func WaitUntilReady(ctx context.Context, node *concord.Node) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_ = node.Ready(ctx) // ServeClients handles a failure of node
}
