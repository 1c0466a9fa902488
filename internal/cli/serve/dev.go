package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/schema"
	"github.com/concord-kv/concord/server"
)

type devOptions struct {
	nodes    int
	dataDir  string
	port     int
	logLevel string
	dnsAddr  string

	noConsole bool
}

// NewDevCommand returns the command 'concord dev'.
func NewDevCommand(std cmdutil.Streams) *cobra.Command {
	var opts devOptions
	cmd := &cobra.Command{
		Use: "dev", Short: "Run a temporary cluster on this machine",
		Long: "Run a cluster in one process until it is interrupted. It listens only on loopback\n" +
			"addresses. At the end its data is deleted, unless --data-dir is specified.",
		Args:        cobra.NoArgs,
		Annotations: cmdutil.Properties(cmdutil.RunsMembers, cmdutil.Temporary, cmdutil.SingleValue("data-dir")),
	}
	cmd.Flags().IntVar(&opts.nodes, "nodes", 3, "number of members, 1 to 9")
	cmd.Flags().StringVar(&opts.dataDir, "data-dir", "",
		"directory for the data, which is not deleted at the end (default: a temporary directory)")
	flagvalue.WritesPath(cmd.Flags(), "data-dir")
	cmd.Flags().IntVar(&opts.port, "port", 2379,
		"client port of the first member; each further member uses the next port plus 100; 0 means any free ports")
	cmd.Flags().StringVar(&opts.dnsAddr, "dns-addr", "",
		"address of the DNS server of the first member, or off (default "+daemon.DefaultDNSAddr+", or with --port 0 a free port)")
	cmd.Flags().StringVar(&opts.logLevel, "log-level", "warn", "debug, info, warn or error")
	cmd.Flags().BoolVar(&opts.noConsole, "no-console", false, "do not serve the web console at /ui/")
	untilEOF := cmd.Flags().Bool("until-stdin-ends", false, "stop at the end of standard input, so that the cluster ends with a test")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, stop := context.WithCancel(cmd.Context())
		defer stop()
		if *untilEOF {
			go func() {
				defer stop()
				_, _ = io.Copy(io.Discard, std.In) // a read error counts as the end of the input
			}()
		}
		return runDev(ctx, std, opts)
	}
	return cmd
}

func runDev(ctx context.Context, std cmdutil.Streams, opts devOptions) (err error) {
	if opts.nodes < 1 || opts.nodes > 9 {
		return usererr.Usagef("invalid value %d for --nodes: must be 1 to 9", opts.nodes)
	}
	if opts.port < 0 || opts.port+100*(opts.nodes-1) > 65535 {
		return usererr.Usagef("invalid value %d for --port: the ports of all members must be at most 65535; 0 means any free ports", opts.port)
	}
	services := daemon.Services{DNSAddr: cmp.Or(opts.dnsAddr, daemon.DefaultDNSAddr)}
	if opts.dnsAddr == "" && opts.port == 0 {
		services.DNSAddr = "127.0.0.1:0"
	}
	if err := services.Check(); err != nil {
		return err
	}
	log, level, err := process.NewLogger(std.Err, opts.logLevel, "text")
	if err != nil {
		return err
	}
	// While all members stop, they log warnings about lost connections. Suppress them.
	defer context.AfterFunc(ctx, func() { level.Set(slog.LevelError) })()
	dir := opts.dataDir
	if dir == "" {
		if dir, err = os.MkdirTemp("", "concord-dev-"); err != nil {
			err = fmt.Errorf("create a temporary data directory: %w", err)
			return usererr.WithHint(err, "Set TMPDIR to a directory that you can write to, or pass --data-dir.")
		}
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	}
	c := &devCluster{dir: dir, keepData: opts.dataDir != "", log: log, level: level, services: services, console: !opts.noConsole}
	if err := c.listen(opts); err != nil {
		return usererr.WithHint(errors.Join(err, c.closeListeners()),
			"Another cluster may be running. Specify --port 0 to use free ports.")
	}
	started := time.Now()
	return c.run(ctx, func(first *concord.Node) { c.printReady(std.Out, started, first.DNSAddr()) })
}

// devCluster contains the members of 'concord dev'.
type devCluster struct {
	dir      string
	log      *slog.Logger
	level    *slog.LevelVar
	keepData bool
	console  bool
	services daemon.Services // of the first member
	clients  []net.Listener
	peers    []net.Listener
	names    map[string]string // peer addresses by member name
}

// listen opens the listeners of all members, so that no member starts if a port is in use.
func (c *devCluster) listen(opts devOptions) error {
	c.names = map[string]string{}
	for i := range opts.nodes {
		port := 0
		if opts.port != 0 {
			port = opts.port + 100*i
		}
		clients, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			return fmt.Errorf("listen for clients: %w", err)
		}
		c.clients = append(c.clients, clients)
		peers, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return fmt.Errorf("listen for members: %w", err)
		}
		c.peers = append(c.peers, peers)
		c.names[devName(i)] = peers.Addr().String()
	}
	return nil
}

func devName(i int) string { return fmt.Sprintf("n%d", i+1) }

func (c *devCluster) closeListeners() error {
	var errs []error
	for _, l := range append(c.clients, c.peers...) {
		errs = append(errs, l.Close())
	}
	return errors.Join(errs...)
}

// run runs the members until ctx ends or a member fails. It calls ready when the first member is
// ready.
func (c *devCluster) run(ctx context.Context, ready func(*concord.Node)) error {
	group, ctx := errgroup.WithContext(ctx)
	for i := range c.clients {
		group.Go(func() error { return c.runMember(ctx, i, ready) })
	}
	err := group.Wait()
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

func (c *devCluster) runMember(ctx context.Context, i int, ready func(*concord.Node)) error {
	opts := []concord.Option{
		concord.Name(devName(i)), concord.Logger(c.log.With("member", devName(i))),
		concord.ClientAddrs(c.clients[i].Addr().String()), concord.EnableHistory(), concord.Schemas(schema.Compile),
	}
	if i == 0 {
		opts = append(opts, c.services.Options()...)
	}
	if len(c.clients) > 1 {
		opts = append(opts, concord.Peers(c.peers[i].Addr().String(), c.names), concord.PeerListener(c.peers[i]))
	}
	node, err := concord.Open(ctx, filepath.Join(c.dir, devName(i)), opts...)
	if err != nil {
		return fmt.Errorf("member %s: %w", devName(i), errors.Join(err, c.clients[i].Close()))
	}
	group, ctx := errgroup.WithContext(ctx)
	if i == 0 {
		group.Go(func() error {
			if node.Ready(ctx) == nil {
				ready(node)
			}
			return nil // ServeClients returns the error of a failed member
		})
	}
	group.Go(func() error {
		process.WaitUntilReady(ctx, node)
		return process.ServeClients(ctx, node, node, server.Config{
			Listeners: []net.Listener{c.clients[i]}, Logger: c.log, LogLevel: c.level,
			HTTP: server.HTTPConfig{Profiles: true, Console: c.console, ConsoleName: "dev"},
		})
	})
	err = group.Wait()
	if errors.Is(err, concord.ErrRemoved) {
		return nil // the other members continue
	}
	return err
}

func (c *devCluster) printReady(out io.Writer, started time.Time, dns string) {
	endpoints := make([]string, len(c.clients))
	for i, l := range c.clients {
		endpoints[i] = l.Addr().String()
	}
	members := "1 member"
	if len(endpoints) > 1 {
		members = fmt.Sprintf("%d members", len(endpoints))
	}
	stop := "stop the cluster and delete its data"
	if c.keepData {
		stop = "stop the cluster. Its data remains in " + c.dir
	}
	endpointFlag := ""
	if name, err := profile.Default(); err != nil || name != "" {
		endpointFlag = " --endpoints " + endpoints[0]
		fmt.Fprintf(out, "Warning: commands without --endpoints use a profile (%s), not this cluster.\n\n",
			cmp.Or(name, strings.Join(profile.Names(), ", ")))
	} else if endpoints[0] != flagvalue.DefaultEndpoint {
		endpointFlag = " --endpoints " + endpoints[0]
	}
	console := "off"
	if c.console {
		console = "http://" + endpoints[0] + "/ui/"
	}
	fmt.Fprintf(out, `The cluster is ready after %v, with %s.

  endpoints   %s
  DNS         %[7]s
  console     %[8]s

Run in another terminal, for example:

  %[4]s put greeting hello%[5]s
  %[4]s get greeting%[5]s
  etcdctl --endpoints %[3]s get greeting

Press Ctrl-C to %[6]s.
`, time.Since(started).Round(time.Millisecond), members, strings.Join(endpoints, ","), programName(), endpointFlag, stop,
		cmp.Or(dns, "off"), console)
}

// programName returns what the user must type to run Concord from the current directory, such as
// "concord" or "go run ./cmd/concord".
func programName() string {
	if _, err := exec.LookPath("concord"); err == nil {
		return "concord"
	}
	if strings.Contains(os.Args[0], "go-build") { // started by go run
		return "go run ./cmd/concord"
	}
	return os.Args[0]
}
