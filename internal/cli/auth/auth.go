// Package auth contains the commands for users, roles and access tokens.
package auth

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
)

// NewAuthCommand returns the command 'concord auth'.
func NewAuthCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("auth", "Enable and disable authentication, and offboard people", "",
		newAuthEnableCommand(std), newAuthDisableCommand(std), newAuthStatusCommand(std), newOffboardCommand(std))
}

func newAuthEnableCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "enable", Short: "Enable authentication: all requests then require a login",
		Long: "Enable authentication. All requests then require a user, an access token or a client\n" +
			"certificate. The user root must exist and have the role root.",
		Example:     "  concord user add root\n  concord user grant root root\n  concord auth enable",
		Args:        cobra.NoArgs,
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, _ []string) error {
		return changeAuth(ctx, env, "authentication enabled", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.EnableAuth(ctx)
		})
	})
}

func newAuthDisableCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "disable", Short: "Disable authentication: every client then has all permissions",
		Long: "Disable authentication. Every client that can connect then has all permissions. Users,\n" +
			"roles and access tokens are retained.",
		Args:        cobra.NoArgs,
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, _ []string) error {
		return changeAuth(ctx, env, "authentication disabled", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.DisableAuth(ctx)
		})
	})
}

func newAuthStatusCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{Use: "status", Short: "Print whether authentication is enabled", Args: cobra.NoArgs}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, _ []string) error {
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			st, err := c.AuthStatus(ctx)
			if err != nil {
				return err
			}
			state := "disabled"
			if st.Enabled {
				state = "enabled"
			}
			return env.PrintValue(map[string]any{"enabled": st.Enabled, "auth_revision": st.Revision},
				fmt.Sprintf("authentication is %s (auth revision %d)", state, st.Revision))
		})
	})
}

// changeAuth connects to the cluster, lets the callback make a change, and prints the given success
// message.
func changeAuth(ctx context.Context, env *cmdutil.Env, done string, change func(context.Context, *client.Client) (kv.Header, error)) error {
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		h, err := change(ctx, c)
		if err != nil {
			return err
		}
		return env.PrintValue(map[string]any{"revision": int64(h.Revision)}, done)
	})
}

func newListCommand(
	std cmdutil.Streams, what string, list func(*client.Client, context.Context) ([]string, kv.Header, error),
) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{Use: "ls", Short: "List the " + what, Args: cobra.NoArgs, Aliases: []string{"list"}}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, _ []string) error {
		return env.PrintNames(ctx, what, func(ctx context.Context, c *client.Client) ([]string, kv.Header, error) { return list(c, ctx) })
	})
}
