// Package benchmark contains the command 'concord bench'.
package benchmark

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/bench"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

// Limits of the flags.
const (
	maxClients     = 100_000
	maxConnections = 1000
	maxKeys        = 10_000_000
	maxRounds      = 1000
	maxRate        = 10_000_000
	maxValue       = 64 << 20
	maxDuration    = 12 * time.Hour
)

// compareRounds is the default number of rounds with --compare.
const compareRounds = 5

type options struct {
	load                               bench.Load
	rounds, keys, watches, connections int
	value                              flagvalue.ByteSize
	prefix, compare, compareUser       string
}

// NewBenchCommand returns the command 'concord bench'.
func NewBenchCommand(std cmdutil.Streams) *cobra.Command {
	env, opts := cmdutil.NewEnv(std), options{value: 256}
	cmd := &cobra.Command{
		Use: "bench [OPERATION...]", Short: "Measure the throughput and latency of a cluster", Long: help(),
		Example: "  concord bench\n  concord bench put get --clients 1000\n  concord bench put --rate 5000 --duration 1m\n" +
			"  concord bench --compare 10.0.0.9:2379",
		Args:        cobra.ArbitraryArgs,
		Annotations: cmdutil.Properties(cmdutil.SingleValue("compare", "prefix")),
	}
	for _, op := range bench.Operations() {
		cmd.ValidArgs = append(cmd.ValidArgs, op.Name)
	}
	f := cmd.Flags()
	f.IntVar(&opts.load.Clients, "clients", 100, "number of concurrent calls")
	f.IntVar(&opts.connections, "connections", 1, "number of connections that the clients share; they use the endpoints in turn")
	f.Float64Var(&opts.load.Rate, "rate", 0, "calls per second of all clients; latencies then include the wait for a free client. "+
		"0 means as many as possible")
	f.Var(duration.Flag(&opts.load.Duration, time.Second), "duration", "duration of each operation in each round")
	f.IntVar(&opts.rounds, "rounds", 1, fmt.Sprintf("number of rounds; with --compare, the default is %d", compareRounds))
	f.IntVar(&opts.keys, "keys", 10_000, "number of keys")
	f.Var(&opts.value, "value-size", "size of each value, for example 256 or 64KiB")
	f.IntVar(&opts.watches, "watches", 1, "number of watches of the operation watch")
	f.StringVar(&opts.prefix, "prefix", kv.ReservedPrefix+"bench/", "the keys start with this prefix and a random name")
	f.StringVar(&opts.compare, "compare", "", "client addresses of a second cluster, which can be etcd; it receives no token or password "+
		"of the first, and an address with https:// uses the TLS flags")
	f.StringVar(&opts.compareUser, "compare-user", "",
		"user of the second cluster, with the password in CONCORD_COMPARE_PASSWORD or from a prompt")
	return env.Command(cmd, []string{"table", "json"}, func(ctx context.Context, args []string) error {
		if opts.compare != "" && !f.Changed("rounds") {
			opts.rounds = compareRounds
		}
		operations, err := selectOperations(args)
		if err := cmp.Or(err, opts.check()); err != nil {
			return err
		}
		return run(ctx, env, &opts, operations)
	})
}

func help() string {
	text := "Measure operations against a running cluster, by default all of them:\n\n"
	for _, op := range bench.Operations() {
		text += fmt.Sprintf("  %-14s%s\n", op.Name, op.Help)
	}
	return text + "\nThe command writes only keys with a new random prefix, and deletes them at the end, also after Ctrl-C.\n" +
		"Without --rate, the load slows down other clients. The overwritten values stay in the memory of the\n" +
		"members until the next compaction. The first failed call ends the benchmark."
}

func selectOperations(names []string) (selected []bench.Operation, err error) {
	all := bench.Operations()
	if len(names) == 0 {
		return all, nil
	}
	for _, name := range names {
		i := slices.IndexFunc(all, func(op bench.Operation) bool { return op.Name == name })
		if i < 0 {
			var known []string
			for _, op := range all {
				known = append(known, op.Name)
			}
			return nil, usererr.Usagef("unknown operation %q: must be %s", name, output.OneOf(known))
		}
		selected = append(selected, all[i])
	}
	return selected, nil
}

func (o *options) check() error {
	for _, n := range []struct {
		flag        string
		value, most int
	}{
		{"clients", o.load.Clients, maxClients}, {"connections", o.connections, maxConnections}, {"rounds", o.rounds, maxRounds},
		{"keys", o.keys, maxKeys}, {"watches", o.watches, maxClients},
	} {
		if n.value < 1 || n.value > n.most {
			return usererr.Usagef("invalid value %d for --%s: must be between 1 and %d", n.value, n.flag, n.most)
		}
	}
	switch {
	case math.IsNaN(o.load.Rate) || o.load.Rate < 0 || o.load.Rate > maxRate:
		return usererr.Usagef("invalid value %v for --rate: must be between 0 and %d", o.load.Rate, maxRate)
	case o.load.Duration < time.Millisecond || o.load.Duration > maxDuration:
		return usererr.Usagef("invalid value %v for --duration: must be between 1ms and %v", o.load.Duration, maxDuration)
	case o.load.Rate > 0 && o.load.Rate*o.load.Duration.Seconds() < 1:
		return usererr.Usagef("no call is due within --duration %v at --rate %v; raise one of them", o.load.Duration, o.load.Rate)
	case o.value > maxValue:
		return usererr.Usagef("invalid value %v for --value-size: must be at most %v", o.value, flagvalue.ByteSize(maxValue))
	case o.compareUser != "" && o.compare == "":
		return usererr.Usagef("--compare-user needs --compare")
	}
	return nil
}

// target is a cluster under test.
type target struct {
	bench.Data
	name    string
	clients []*client.Client
}

// connect opens the benchmark's connections to a cluster, and checks that the user may write keys
// under --prefix.
func (o *options) connect(ctx context.Context, cfg client.Config) (_ *target, err error) {
	t := &target{name: strings.Join(cfg.Endpoints, ","), Data: bench.Data{
		Prefix: o.prefix + strings.ToLower(rand.Text()[:10]) + "/", Keys: o.keys, Watches: o.watches, Value: make([]byte, o.value),
	}}
	_, _ = rand.Read(t.Value) // never fails
	for range min(o.connections, o.load.Clients) {
		c, err := client.New(cfg)
		if err != nil {
			t.close()
			return nil, err
		}
		t.clients, t.Stores = append(t.clients, c), append(t.Stores, c)
		cfg.Endpoints = slices.Concat(cfg.Endpoints[1:], cfg.Endpoints[:1])
	}
	if err := t.Delete(ctx); err != nil {
		t.close()
		if errors.Is(err, kv.ErrPermissionDenied) {
			err = usererr.WithHint(err, "Choose a prefix that you may read and write with --prefix.")
		}
		return nil, fmt.Errorf("%s: %w", t.name, err)
	}
	return t, nil
}

func (t *target) close() {
	for _, c := range t.clients {
		_ = c.Close() // all calls have ended
	}
}

// cleanUp deletes the keys of the benchmark, even if a signal has canceled ctx.
func (t *target) cleanUp(ctx context.Context) error {
	defer t.close()
	if err := t.Delete(context.WithoutCancel(ctx)); err != nil {
		return fmt.Errorf("%s: the keys with the prefix %s were not deleted: %w", t.name, output.Printable([]byte(t.Prefix)), err)
	}
	return nil
}

func (o *options) configs(env *cmdutil.Env) ([]client.Config, error) {
	first, err := env.ClientConfig()
	if err != nil || o.compare == "" {
		return []client.Config{first}, err
	}
	second := client.Config{Timeout: first.Timeout, ConnectTimeout: first.ConnectTimeout}
	for address := range strings.SplitSeq(o.compare, ",") {
		second.Endpoints = append(second.Endpoints, strings.TrimSpace(address))
	}
	if strings.HasPrefix(second.Endpoints[0], "https://") {
		if err := env.ApplyTLSFlags(&second); err != nil {
			return nil, err
		}
	}
	if o.compareUser != "" {
		second.User, second.Password, err = env.ReadPassword(o.compareUser, envvar.ComparePassword, " in the second cluster")
	}
	return []client.Config{first, second}, err
}

// withCompareHint adapts the advice in an error from the benchmark's second cluster. The advice
// must name the flags for that cluster, such as --compare instead of --endpoints.
func withCompareHint(err error) error {
	if code := kv.CodeOf(err); code == kv.PermissionDenied || code == kv.Unauthenticated {
		return usererr.WithHint(err, "With --compare-user, specify a user of the second cluster that may read and write the keys of --prefix.")
	}
	return usererr.WithHint(err, strings.ReplaceAll(clierr.HintFor(err), "--endpoints", "--compare"))
}

// run runs the benchmark. It prints the results only after it has deleted the keys, because a write
// to a closed pipe would end the process before the cleanup.
func run(ctx context.Context, env *cmdutil.Env, opts *options, operations []bench.Operation) error {
	out, err := measure(ctx, env, opts, operations)
	if out == nil {
		return err
	}
	return bench.JoinErrors(out.print(&env.Printer), err)
}

// measure benchmarks the given operations, and then deletes the keys that the benchmark has
// written. If only this cleanup fails, measure returns both the report and the error.
func measure(ctx context.Context, env *cmdutil.Env, opts *options, operations []bench.Operation) (_ *report, err error) {
	configs, err := opts.configs(env)
	if err != nil {
		return nil, err
	}
	var targets []*target
	for i, cfg := range configs {
		t, failed := opts.connect(ctx, cfg)
		if failed != nil {
			if i > 0 {
				failed = withCompareHint(failed)
			}
			return nil, failed
		}
		defer func() { err = bench.JoinErrors(err, t.cleanUp(ctx)) }()
		fmt.Fprintf(env.Err, "Using keys with the prefix %s on %s.\n", output.Printable([]byte(t.Prefix)), t.name)
		targets = append(targets, t)
	}
	progress := startProgress(env.Err, len(operations)*opts.rounds*len(targets), opts.load.Duration)
	out := newReport(opts)
	for _, op := range operations {
		var rounds [][]*bench.Result
		if rounds, err = opts.alternate(ctx, targets, op, progress); err != nil {
			break
		}
		out.add(op.Name, targets, rounds)
	}
	progress.end()
	switch {
	case ctx.Err() != nil && !errors.Is(err, bench.ErrLeasesRemain):
		return nil, errors.New("the benchmark was interrupted")
	case errors.Is(err, bench.ErrPreparation) && errors.Is(err, kv.ErrRateLimited):
		return nil, usererr.WithHint(err, "The keys and leases are created at full speed, also with --rate. Lower --keys and --clients.")
	case err != nil:
		return nil, err
	}
	return out, nil
}

// alternate measures one operation repeatedly, on each cluster in turn. rounds[i][j] is the result
// of cluster i in repetition j.
func (o *options) alternate(ctx context.Context, targets []*target, op bench.Operation, p *progress) (rounds [][]*bench.Result, _ error) {
	rounds = make([][]*bench.Result, len(targets))
	for round := range o.rounds {
		for turn := range targets {
			i := (round + turn) % len(targets) // no cluster is always first
			result, err := targets[i].With(ctx, op, o.load.Clients, func(call bench.Call) (*bench.Result, error) {
				p.next(op.Name)
				return o.load.Run(ctx, call)
			})
			if err != nil {
				return nil, fmt.Errorf("%s: %s: %w", targets[i].name, op.Name, err)
			}
			rounds[i] = append(rounds[i], result)
		}
	}
	return rounds, nil
}
