package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
)

type endpointLogLevel struct {
	Endpoint string `json:"endpoint"`
	wire.LogLevel
}

// NewLogLevelCommand returns the command 'concord log-level'.
func NewLogLevelCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var all bool
	cmd := &cobra.Command{
		Use: "log-level [LEVEL]", Short: "Show or change the log level of a running member",
		Long: "Show or change the log level of a running member: debug, info, warn or error. A change is\n" +
			"effective until the member is stopped. The command uses the first member of --endpoints\n" +
			"that responds, or all of them with --all.",
		Example: "  concord log-level\n  concord log-level debug --endpoints n2:2379\n" +
			"  concord log-level info --all --endpoints n1:2379,n2:2379,n3:2379",
		Args: cobra.MaximumNArgs(1),
	}
	cmd.Flags().BoolVar(&all, "all", false, "use all members of --endpoints")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		var to *slog.Level
		if len(args) > 0 {
			to = new(slog.Level)
			if to.UnmarshalText([]byte(args[0])) != nil {
				return usererr.Usagef("invalid log level %q: must be debug, info, warn or error", args[0])
			}
		}
		if all {
			return allLogLevels(ctx, env, to)
		}
		level, err := logLevel(ctx, env, to)
		if err != nil {
			return err
		}
		return env.PrintValue(level, level.Level)
	})
}

// logLevel returns the log level of one member. If the last argument is not nil, logLevel first
// sets that level.
func logLevel(ctx context.Context, env *cmdutil.Env, to *slog.Level) (wire.LogLevel, error) {
	level, err := cmdutil.Call(ctx, env, func(c *client.Client, ctx context.Context) (slog.Level, error) {
		if to == nil {
			return c.LogLevel(ctx)
		}
		return *to, c.SetLogLevel(ctx, *to)
	})
	return wire.FromLogLevel(level), err
}

// allLogLevels prints the log level of every endpoint. If the given level is not nil, it first sets
// each endpoint to that level. It continues with the other endpoints if one fails.
func allLogLevels(ctx context.Context, env *cmdutil.Env, to *slog.Level) error {
	levels, errs := []endpointLogLevel{}, []error(nil)
	for endpoint := range strings.SplitSeq(env.Endpoints, ",") {
		single := env.ForEndpoint(strings.TrimSpace(endpoint))
		level, err := logLevel(ctx, single, to)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", single.Endpoints, err))
			continue
		}
		levels = append(levels, endpointLogLevel{single.Endpoints, level})
	}
	if env.Format == "json" {
		errs = append(errs, output.PrintJSON(env.Out, levels))
		return errors.Join(errs...)
	}
	for _, l := range levels {
		fmt.Fprintf(env.Out, "%s %s\n", l.Endpoint, l.Level)
	}
	return errors.Join(errs...)
}
