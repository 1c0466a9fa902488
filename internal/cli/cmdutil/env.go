// Package cmdutil contains what the commands share: streams, common flags and arguments, and the
// connection to the cluster.
package cmdutil

import (
	"context"
	"fmt"
	"math"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

// Env contains the options of one command that connects to a cluster: its output, its connection
// and its credentials. Each command has its own Env.
type Env struct {
	Printer
	Endpoints string        // separated by commas
	Timeout   time.Duration // 0 means no timeout

	command     *cobra.Command // nil if the client must use only Endpoints
	timeoutFlag *pflag.Flag
	flags       *pflag.FlagSet // the connection flags; nil without AddConnectionFlags
	profile     profileChoice
	order       string // the value of --endpoint-order
	credentials credentials
	clientTLS   clientTLS
	yes         bool     // see AddYesFlag
	at          PastTime // see AddStateFlags
}

// NewEnv returns an [Env] for one CLI command. Use [Env.Command] to register the flags that
// configure it.
func NewEnv(std Streams) *Env { return &Env{Printer: Printer{Streams: std}} }

// Command adds the connection flags and the flag --output to cmd, makes cmd call run, and returns
// cmd.
func (env *Env) Command(cmd *cobra.Command, formats []string, run func(ctx context.Context, args []string) error) *cobra.Command {
	env.AddConnectionFlags(cmd)
	env.AddOutputFlag(cmd, formats...)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return run(cmd.Context(), args) }
	return cmd
}

// AddConnectionFlags adds the flags for connecting to a cluster, such as --endpoints. If the first
// argument of cmd is a key or prefix, it also enables shell completion for that argument.
func (env *Env) AddConnectionFlags(cmd *cobra.Command) {
	endpoints := os.Getenv(envvar.Endpoints)
	if endpoints == "" {
		endpoints = flagvalue.DefaultEndpoint
	}
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.StringVar(&env.Endpoints, "endpoints", endpoints,
		"client addresses of members, separated by commas and by default tried in this order (CONCORD_ENDPOINTS)")
	f.StringVar(&env.order, orderFlag, "",
		"listed, random, prefer-first or fixed; random spreads many clients over the members (CONCORD_ENDPOINT_ORDER)")
	f.Var(duration.Flag(&env.Timeout, 5*time.Second), "timeout",
		"time limit of a request, including retries; 0 means no limit. Without this flag, the limit is 1s if no member accepts a connection")
	f.StringVar(&env.profile.flag, "profile", "",
		"name or path of a profile of 'concord login' (CONCORD_PROFILE); default: the only profile, if no connection flag or variable is set")
	env.addCredentialFlags(f)
	env.clientTLS.addFlags(f)
	RejectRepeated(f, "token-file", "jwt-source", "tls-ca", "tls-cert", "tls-key", "profile")
	f.VisitAll(func(f *pflag.Flag) { flagvalue.SetGroup(clientFlags, f) })
	cmd.Flags().AddFlagSet(f)
	env.flags, cmd.PreRun = f, env.selectProfile
	_ = cmd.RegisterFlagCompletionFunc("profile", completeProfile) // fails only for unknown flags
	env.command, env.timeoutFlag = cmd, f.Lookup("timeout")
	if words := strings.Fields(cmd.Use); len(words) > 1 && (words[1] == "KEY" || words[1] == "[KEY]" || words[1] == "[PREFIX]") {
		cmd.ValidArgsFunction = env.completeKey
	}
}

// Connect returns a client for the profile or the connection flags. The caller must close it.
func (env *Env) Connect() (*client.Client, error) {
	cfg, err := env.ClientConfig()
	if err != nil {
		return nil, err
	}
	return client.New(cfg)
}

// ApplyTLSFlags configures TLS in cfg from the flags and variables, without a profile.
func (env *Env) ApplyTLSFlags(cfg *client.Config) error { return env.clientTLS.apply(cfg) }

// ClientConfig returns the configuration with which [Env.Connect] creates its client.
func (env *Env) ClientConfig() (cfg client.Config, err error) {
	p, err := env.Profile()
	if err != nil {
		return cfg, err
	}
	if p != nil {
		p, password, err := env.OverrideProfile(*p)
		if err != nil {
			return cfg, err
		}
		p.Endpoints = splitEndpoints(env.Endpoints) // see ForEndpoint
		cfg, err = env.ProfileConfig(p, password)
		cfg.LoadToken = env.tokenLoader(env.credentials.tokenFile)
		if cfg.LoadToken == nil {
			cfg.LoadToken = p.TokenLoader()
		}
		env.followProfile(&cfg)
		return cfg, err
	}
	env.noteIgnoredProfiles()
	if cfg, err = env.baseConfig(splitEndpoints(env.Endpoints)); err != nil {
		return cfg, err
	}
	if err := env.setCredentials(&cfg); err != nil {
		return cfg, err
	}
	err = env.clientTLS.apply(&cfg)
	return cfg, err
}

func splitEndpoints(list string) (endpoints []string) {
	for endpoint := range strings.SplitSeq(list, ",") {
		endpoints = append(endpoints, strings.Trim(endpoint, " "))
	}
	return endpoints
}

// baseConfig returns a configuration without TLS and credentials.
func (env *Env) baseConfig(endpoints []string) (client.Config, error) {
	if env.Timeout < 0 {
		return client.Config{}, usererr.Usagef("invalid value %v for --timeout: must be positive, or 0 for no limit", env.Timeout)
	}
	timeout := env.Timeout
	if timeout == 0 {
		timeout = math.MaxInt64
	}
	cfg := client.Config{Endpoints: endpoints, Author: authorName(), Timeout: timeout, LearnMembers: IsLongRunning(env.command)}
	if env.timeoutFlag != nil && !env.timeoutFlag.Changed {
		cfg.ConnectTimeout = time.Second
	}
	var err error
	cfg.EndpointOrder, err = env.endpointOrder()
	return cfg, err
}

// WithClient connects, calls f, and closes the client.
func (env *Env) WithClient(ctx context.Context, f func(context.Context, *client.Client) error) error {
	c, err := env.Connect()
	if err != nil {
		return err
	}
	defer c.Close()
	return f(env.Paced(ctx), c)
}

// Paced returns a context with which calls wait when they reach a rate limit, instead of failing.
// The reason for the wait is printed.
func (env *Env) Paced(ctx context.Context) context.Context {
	return retry.PacedWithReport(ctx, func(err error) { fmt.Fprintf(env.Err, "waiting: %s\n", output.ReplaceUnprintable(err.Error())) })
}

// WithStore is like [Env.WithClient] for a function that needs only a [kv.Store].
func (env *Env) WithStore(ctx context.Context, f func(context.Context, kv.Store) error) error {
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return f(ctx, c) })
}

// Call connects to the cluster, and returns the result of f. f can be a method expression, such as
// (*client.Client).ClusterStatus.
func Call[R any](ctx context.Context, env *Env, f func(*client.Client, context.Context) (R, error)) (result R, err error) {
	err = env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		result, err = f(c, ctx)
		return err
	})
	return result, err
}

// ForEndpoint returns a copy of the options that connects only to endpoint.
func (env *Env) ForEndpoint(endpoint string) *Env {
	single := *env
	single.Endpoints, single.command = endpoint, nil
	return &single
}
