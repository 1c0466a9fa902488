package coordination

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

func newServiceDisableCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "disable NAME ID", Short: "Take an instance out of service for maintenance",
		Long: "Take one instance of the service NAME out of DNS and of the lists for clients. The instance continues to run,\n" +
			"and 'concord service ls NAME --all' shows it with the reason. It remains disabled after a restart, until\n" +
			"'concord service enable' is run.",
		Example:     "  concord service disable web 10.0.0.5:8080 --reason 'kernel update'",
		Args:        cobra.ExactArgs(2),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	reason := cmd.Flags().String("reason", "", "text that other operators see in the list of instances")
	flagvalue.OnEmpty(cmd.Flags(), flagvalue.Accept, "reason")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
			if err := service.Disable(ctx, s, args[0], args[1], *reason); err != nil {
				return withIDHint(err, args[0])
			}
			if left, err := service.Lookup(ctx, s, args[0]); err == nil && len(left.Healthy()) == 0 {
				fmt.Fprintf(env.Err, "Warning: the service %s now has no healthy instance.\n", left.Name)
			}
			return env.PrintValue(wire.Maintenance{Service: strings.ToLower(args[0]), ID: args[1], Disabled: true, Reason: *reason}, "disabled")
		})
	})
}

func newServiceEnableCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "enable NAME ID", Short: "Put a disabled instance back into service",
		Long:        "End the effect of 'concord service disable'. Clients receive the instance again if it is healthy.",
		Example:     "  concord service enable web 10.0.0.5:8080",
		Args:        cobra.ExactArgs(2),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
			if err := service.Enable(ctx, s, args[0], args[1]); err != nil {
				return withIDHint(err, args[0])
			}
			return env.PrintValue(wire.Maintenance{Service: strings.ToLower(args[0]), ID: args[1]}, "enabled")
		})
	})
}

func withIDHint(err error, name string) error {
	if errors.Is(err, service.ErrNotRegistered) {
		return usererr.WithHint(err, "'concord service ls "+name+" --all' lists the IDs.")
	}
	return err
}
