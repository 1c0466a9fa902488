package coordination

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// NewServiceCommand returns the command 'concord service'.
func NewServiceCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("service", "Register services and find their instances",
		"Register the instances of services, and find them. Clients can also find the instances with DNS\n"+
			"(NAME.service.concord) and with HTTP (GET /v1/services/NAME).",
		newServiceRunCommand(std), newServiceRegisterCommand(std), newServiceDeregisterCommand(std), newServiceForgetCommand(std),
		newServiceDisableCommand(std), newServiceEnableCommand(std), newServiceListCommand(std), newServiceWatchCommand(std))
}

type instanceOptions struct {
	instance service.Instance
	check    checkOptions
	meta     []string
	ttl      flagvalue.TTL
}

func (o *instanceOptions) add(flags *pflag.FlagSet, stderr io.Writer) {
	in := &o.instance
	flags.IntVar(&in.Port, "port", 0, "port of the instance (required)")
	flags.StringVar(&in.Address, "address", "",
		"IP address or host name of the instance (default: the address from which this machine connects to the members)")
	flags.StringVar(&in.ID, "id", "", "ID of the instance (default ADDRESS:PORT)")
	flags.Var(tagList{&in.Tags, stderr}, "tag",
		`tag by which clients can select the instance; can be repeated. A comma separates tags, except in brackets or quotes, and as '\,'`)
	flags.StringArrayVar(&o.meta, "meta", nil, "metadata for clients, as NAME=VALUE; can be repeated")
	flags.IntVar(&in.Weight, "weight", 1, "relative share of the requests that the instance should receive")
	o.check.add(flags)
	flagvalue.WarnIfReplaced(flags.Lookup("check"), stderr)
	flagvalue.WarnIfReplaced(flags.Lookup("port"), stderr)
}

// parse returns the instance that the flags describe. If --address is not set, the address is
// empty; see [completeInstance].
func (o *instanceOptions) parse(flags *pflag.FlagSet, name string) (in service.Instance, err error) {
	in = o.instance
	in.Service = name
	switch {
	case !flags.Changed("port"):
		return in, usererr.Usage(errors.New("missing flag --port"), "Specify the port on which the service listens, for example --port 8080.")
	case in.Weight == 0:
		return in, usererr.Usagef("invalid value 0 for --weight: must be 1 to 65535")
	}
	if in.Check, err = o.check.parse(); err != nil {
		return in, err
	}
	for _, entry := range o.meta {
		key, value, ok := strings.Cut(entry, "=")
		if !ok {
			return in, usererr.Usagef("invalid value %q for --meta: must be NAME=VALUE", entry)
		}
		if in.Meta == nil {
			in.Meta = map[string]string{}
		}
		if first, exists := in.Meta[key]; exists && first != value {
			return in, usererr.Usagef("--meta sets %q to two different values; nothing was done", key)
		}
		in.Meta[key] = value
	}
	if d := time.Duration(o.ttl); d != 0 && d < service.MinTTL {
		return in, usererr.Usagef("invalid value %v for --ttl: must be at least %v", d, service.MinTTL)
	}
	test := in // report invalid flags before the command connects to a member
	if test.Address == "" {
		test.Address = "127.0.0.1"
	}
	_, err = test.Validate()
	return in, err
}

// completeInstance fills in the defaults of a service instance. It contacts a member, so that a
// command fails early if no member responds.
func completeInstance(ctx context.Context, stderr io.Writer, c *client.Client, in service.Instance) (service.Instance, error) {
	members, err := c.Members(ctx)
	if err != nil {
		return in, err
	}
	return withAddress(ctx, stderr, c, in, members)
}

// withAddress validates a service instance and fills in its defaults. The default address is the IP
// address from which this machine connects to the cluster.
func withAddress(ctx context.Context, stderr io.Writer, c *client.Client, in service.Instance, all []kv.Member) (service.Instance, error) {
	if in.Address == "" {
		addrs := c.Endpoints()
		for _, m := range all {
			addrs = slices.Concat(addrs, m.ClientAddrs, m.PeerAddrs)
		}
		in.Address = sourceAddress(ctx, addrs)
	}
	written := in.Service
	in, err := in.Validate()
	if err == nil {
		if written != in.Service {
			fmt.Fprintf(stderr, "note: the service %s is stored in lower case; lists, keys and .Name in templates contain %s\n", written, in.Service)
		}
		warnOfUnusedPath(stderr, in.Check)
		warnOfLoopback(stderr, in, all)
	}
	return in, err
}

// sourceAddress returns the IP address from which this machine connects to the members at addrs. It
// falls back to 127.0.0.1, for example if the whole cluster runs on this machine.
func sourceAddress(ctx context.Context, addrs []string) string {
	d := net.Dialer{Timeout: time.Second}
	for _, addr := range addrs {
		if u, err := url.Parse(addr); err == nil && u.Host != "" {
			addr = u.Host
		}
		conn, err := d.DialContext(ctx, "udp", addr) // selects a route, but sends no packet
		if err != nil {
			continue
		}
		_ = conn.Close()
		if ip := conn.LocalAddr().(*net.UDPAddr).IP; ip.IsGlobalUnicast() {
			return ip.String()
		}
	}
	return "127.0.0.1"
}

func newServiceRegisterCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts instanceOptions
	var keepAlive bool
	cmd := &cobra.Command{
		Use: "register NAME", Short: "Register an instance of a service",
		Long: "Register an instance of the service NAME, and print the ID of the instance. An instance needs a TTL\n" +
			"or a health check, so that a stopped instance does not remain in the responses:\n\n" +
			"  --ttl 30s      The instance disappears after this time, unless the command is repeated.\n" +
			"  --keep-alive   The command renews the TTL until it is interrupted, and then deregisters the instance.\n" +
			"  --check tcp    The members test the instance. The instance remains until it is deregistered.",
		Example: "  concord service register db --address 10.0.0.7 --port 5432 --check tcp\n" +
			"  concord service register web --port 8080 --tag v2 --keep-alive",
		Args:        cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.Writes, cmdutil.LongRunningWith("keep-alive")),
	}
	opts.add(cmd.Flags(), std.Err)
	cmd.Flags().Var(&opts.ttl, "ttl", "time after which the instance disappears without a renewal (default 10s, or with --check no TTL)")
	cmd.Flags().BoolVar(&keepAlive, "keep-alive", false, "renew the TTL until the command is interrupted")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		in, err := opts.parse(cmd.Flags(), args[0])
		if err != nil {
			return err
		}
		ttl := time.Duration(opts.ttl)
		if ttl == 0 && (in.Check == nil || keepAlive) {
			if cmd.Flags().Changed("ttl") {
				return usererr.Usagef("invalid value 0 for --ttl: an instance without a TTL needs --check, and cannot use --keep-alive")
			}
			ttl = service.DefaultTTL
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			if in, err = completeInstance(ctx, env.Err, c, in); err != nil {
				return err
			}
			if keepAlive {
				return registerUntilInterrupted(ctx, &env.Printer, c, in, ttl)
			}
			if _, err := service.Put(ctx, c, in, ttl); err != nil {
				return err
			}
			if !cmd.Flags().Changed("ttl") && ttl != 0 {
				fmt.Fprintf(env.Err,
					"The instance disappears in %v. Repeat the command before then, or use --keep-alive, --check or 'concord service run'.\n", ttl)
			}
			return env.PrintValue(wire.Registered{Instance: in, TTLMillis: ttl.Milliseconds()}, in.ID)
		})
	})
}

func register(ctx context.Context, std cmdutil.Streams, s kv.Store, in service.Instance, ttl time.Duration) (*service.Registration, error) {
	log, _, _ := process.NewLogger(std.Err, "info", "text") // the level and the format are valid
	return service.Register(ctx, s, in, service.TTL(ttl), service.Logger(log))
}

func registerUntilInterrupted(ctx context.Context, printer *cmdutil.Printer, s kv.Store, in service.Instance, ttl time.Duration) error {
	r, err := register(ctx, printer.Streams, s, in, ttl)
	if err != nil {
		return err
	}
	if err = printer.PrintValue(wire.Registered{Instance: in, TTLMillis: ttl.Milliseconds()}, in.ID); err == nil {
		<-ctx.Done()
	}
	return errors.Join(err, r.Close(ctx))
}

func newServiceDeregisterCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "deregister NAME ID", Short: "Remove an instance of a service",
		Long:        "Remove one instance of the service NAME, with its health check. 'concord service ls NAME --all' lists the IDs.",
		Example:     "  concord service deregister db 10.0.0.7:5432",
		Args:        cobra.ExactArgs(2),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
			if err := service.Deregister(ctx, s, args[0], args[1]); err != nil {
				return withIDHint(err, args[0])
			}
			return env.PrintValue(map[string]any{"service": strings.ToLower(args[0]), "id": args[1], "deregistered": true}, "deregistered")
		})
	})
}

func newServiceForgetCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "forget NAME", Short: "Forget the crashed instances of a service, and end its mass failure",
		Long: "Remove the crashed instances of the service NAME from all lists, and print their IDs. After a mass\n" +
			"failure, clients stop receiving the failed instances at once. Registered instances remain.",
		Example:     "  concord service forget web",
		Args:        cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
			ids, err := service.Forget(ctx, s, args[0])
			if err != nil {
				return err
			}
			text := cmp.Or(strings.Join(ids, "\n"), "no crashed or retained instances")
			return env.PrintValue(map[string]any{"service": strings.ToLower(args[0]), "forgotten": append([]string{}, ids...)}, text)
		})
	})
}
