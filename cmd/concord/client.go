package main

import (
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/spelling"
	"github.com/concord-kv/concord/kv"
)

const defaultEndpoint = "127.0.0.1:2379"

// globals contains the standard streams and the flags that several commands share.
type globals struct {
	std       stdio
	endpoints string // separated by commas
	output    string
	timeout   time.Duration // 0 means no timeout
	yes       bool          // do not ask for confirmation
	at        pastTime      // the time of the state to read

	connectTimeout time.Duration // 0 means timeout
	credentials
	clientTLS
}

// The output formats of commands that print a single result, and of commands that print
// a list.
var (
	resultFormats = []string{"value", "json"}
	tableFormats  = []string{"table", "json", "jsonl", "value"}
)

func (g *globals) clientCommand(cmd *cobra.Command, formats []string, run func(ctx context.Context, args []string) error) *cobra.Command {
	g.addClientFlags(cmd.Flags())
	g.addOutputFlag(cmd, formats...)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return run(cmd.Context(), args) }
	return cmd
}

func (g *globals) addClientFlags(flags *pflag.FlagSet) {
	endpoints := os.Getenv("CONCORD_ENDPOINTS")
	if endpoints == "" {
		endpoints = defaultEndpoint
	}
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.StringVar(&g.endpoints, "endpoints", endpoints, "client addresses of members, separated by commas and tried in this order (CONCORD_ENDPOINTS)")
	f.DurationVar(&g.timeout, "timeout", 5*time.Second, "time limit of a request, including retries; 0 means no limit. Without this flag, the limit is 1s if no member accepts a connection")
	g.addCredentialFlags(f)
	g.clientTLS.addFlags(f)
	f.VisitAll(func(f *pflag.Flag) { setFlagGroup(clientFlags, f) })
	flags.AddFlagSet(f)
}

var clientVariables = []string{
	"CONCORD_ENDPOINTS", "CONCORD_USER", "CONCORD_PASSWORD", "CONCORD_TOKEN", "CONCORD_TOKEN_FILE",
	"CONCORD_CLIENT_TLS_CA", "CONCORD_CLIENT_TLS_CERT", "CONCORD_CLIENT_TLS_KEY", "CONCORD_CLIENT_TLS_SERVER_NAME",
}

// checkClientEnv rejects environment variables with a misspelled name. The command would ignore
// such a variable, and could therefore change the wrong cluster. Names with digits are accepted,
// because scripts may use them for their own variables.
func checkClientEnv(environ []string) error {
	for _, variable := range environ {
		name, value, _ := strings.Cut(variable, "=")
		if value == "" || !strings.HasPrefix(name, "CONCORD_") || slices.Contains(clientVariables, name) || strings.ContainsAny(name, "0123456789") {
			continue
		}
		for _, known := range clientVariables {
			if spelling.Distance(name, known) == 1 || sortedLetters(name) == sortedLetters(known) {
				return &usageError{fmt.Errorf("unknown environment variable %s", name), "The name of the variable is " + known + "."}
			}
		}
	}
	return nil
}

// connect returns a client for the endpoints in the flag --endpoints. The caller must close it.
func (g *globals) connect() (*client.Client, error) {
	var endpoints []string
	for _, endpoint := range strings.Split(g.endpoints, ",") {
		endpoints = append(endpoints, strings.Trim(endpoint, " "))
	}
	if g.timeout < 0 {
		return nil, usagef("invalid value %v for --timeout: must be positive, or 0 for no limit", g.timeout)
	}
	timeout := g.timeout
	if timeout == 0 {
		timeout = math.MaxInt64
	}
	cfg := client.Config{Endpoints: endpoints, Timeout: timeout, ConnectTimeout: g.connectTimeout}
	if err := g.setCredentials(&cfg); err != nil {
		return nil, err
	}
	if err := g.clientTLS.apply(&cfg); err != nil {
		return nil, err
	}
	return client.New(cfg)
}

func (g *globals) withClient(ctx context.Context, f func(context.Context, *client.Client) error) error {
	c, err := g.connect()
	if err != nil {
		return err
	}
	defer c.Close()
	return f(ctx, c)
}

func (g *globals) withStore(ctx context.Context, f func(context.Context, kv.Store) error) error {
	return g.withClient(ctx, func(ctx context.Context, c *client.Client) error { return f(ctx, c) })
}

func callAPI[R any](ctx context.Context, g *globals, method, path string, request any) (response R, err error) {
	err = g.withClient(ctx, func(ctx context.Context, c *client.Client) error {
		return c.CallHTTP(ctx, method, path, request, &response)
	})
	return response, err
}
