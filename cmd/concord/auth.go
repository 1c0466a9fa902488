package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

func newAuthCommand(g *globals) *cobra.Command {
	return newCommandGroup("auth", "Enable and disable authentication", "",
		newAuthEnableCommand(g), newAuthDisableCommand(g), newAuthStatusCommand(g))
}

func newAuthEnableCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{
		Use: "enable", Short: "Enable authentication: all requests then require a login",
		Long: "Enable authentication. All requests then require a user, an access token or a client\n" +
			"certificate. The user root must exist and have the role root.",
		Example: "  concord user add root\n  concord user grant root root\n  concord auth enable",
		Args:    cobra.NoArgs,
	}
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, _ []string) error {
		return g.changeAuth(ctx, "authentication enabled", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.EnableAuth(ctx)
		})
	})
}

func newAuthDisableCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{
		Use: "disable", Short: "Disable authentication: every client then has all permissions",
		Long: "Disable authentication. Every client that can connect then has all permissions. Users,\n" +
			"roles and access tokens are retained.",
		Args: cobra.NoArgs,
	}
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, _ []string) error {
		return g.changeAuth(ctx, "authentication disabled", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.DisableAuth(ctx)
		})
	})
}

func newAuthStatusCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{Use: "status", Short: "Print whether authentication is enabled", Args: cobra.NoArgs}
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, _ []string) error {
		return g.withClient(ctx, func(ctx context.Context, c *client.Client) error {
			st, err := c.AuthStatus(ctx)
			if err != nil {
				return err
			}
			state := "disabled"
			if st.Enabled {
				state = "enabled"
			}
			return g.printValue(map[string]any{"enabled": st.Enabled, "auth_revision": st.Revision},
				fmt.Sprintf("authentication is %s (auth revision %d)", state, st.Revision))
		})
	})
}

// changeAuth connects a client and passes it to the function change. After a success, it prints the
// text in the parameter done.
func (g *globals) changeAuth(ctx context.Context, done string, change func(context.Context, *client.Client) (kv.Header, error)) error {
	return g.withClient(ctx, func(ctx context.Context, c *client.Client) error {
		h, err := change(ctx, c)
		if err != nil {
			return err
		}
		return g.printValue(map[string]any{"revision": int64(h.Revision)}, done)
	})
}

// printNames prints the names that the function list returns, one per line. With JSON output, it
// prints an object, and the parameter field is the key of the array of names.
func (g *globals) printNames(ctx context.Context, field string, list func(context.Context, *client.Client) ([]string, kv.Header, error)) error {
	return g.withClient(ctx, func(ctx context.Context, c *client.Client) error {
		names, h, err := list(ctx, c)
		if err != nil {
			return err
		}
		if g.output == "json" {
			return printJSON(g.std.out, map[string]any{field: append([]string{}, names...), "revision": int64(h.Revision)})
		}
		for _, name := range names {
			if _, err := fmt.Fprintln(g.std.out, oneLine(name)); err != nil {
				return err
			}
		}
		return nil
	})
}
