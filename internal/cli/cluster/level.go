package cluster

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
)

const levelHelp = `Show or raise the feature level: the generation of commands and file formats that the
cluster uses.

A cluster raises itself to level 5. Only --raise sets a higher level, so that you can
return to the previous release after an upgrade. A raise cannot be undone.

The format value prints only the level.`

func newClusterLevelCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "level", Short: "Show the feature level, or raise it after an upgrade", Long: levelHelp, Args: cobra.NoArgs,
		Example:     "  concord cluster level\n  concord cluster level --raise",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	raise := cmd.Flags().Bool("raise", false, "raise the level to that of this program")
	env.AddYesFlag(cmd.Flags())
	return env.Command(cmd, cmdutil.TableFormats, func(ctx context.Context, _ []string) error {
		l, err := cmdutil.Call(ctx, env, (*client.Client).Level)
		if err == nil && *raise && l.Current < concord.FeatureLevel {
			l, err = raiseLevel(ctx, env, l)
		}
		if err != nil {
			return err
		}
		if env.Format != "table" {
			return env.PrintValue(wire.Level(l), fmt.Sprint(l.Current))
		}
		fmt.Fprintf(env.Out, "The cluster uses feature level %d.\n", l.Current)
		if l.Supported > l.Current {
			fmt.Fprintf(env.Out, "All members support level %d. To use it, run: concord cluster level --raise\n", l.Supported)
		}
		return nil
	})
}

func raiseLevel(ctx context.Context, env *cmdutil.Env, l kv.ClusterLevel) (kv.ClusterLevel, error) {
	err := env.Confirm(ctx, fmt.Sprintf("This raises the feature level from %d to %d, and cannot be undone. Older versions of Concord "+
		"then cannot run a member, or restore new backups.", l.Current, concord.FeatureLevel))
	if err != nil {
		return l, err
	}
	return cmdutil.Call(ctx, env, func(c *client.Client, ctx context.Context) (kv.ClusterLevel, error) {
		if err := c.RaiseLevel(ctx, concord.FeatureLevel); err != nil {
			return l, err
		}
		return c.Level(ctx)
	})
}
