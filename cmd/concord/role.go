package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

func newRoleCommand(g *globals) *cobra.Command {
	return newCommandGroup("role", "Manage roles and their permissions",
		"A role is a set of permissions to read and write keys. A user has the permissions of\n"+
			"all its roles. The role root has all permissions.",
		newRoleAddCommand(g), newRoleGetCommand(g), newRoleListCommand(g), newRoleDelCommand(g),
		newRoleGrantCommand(g), newRoleRevokeCommand(g))
}

func newRoleAddCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{Use: "add NAME", Short: "Add a role without permissions", Args: cobra.ExactArgs(1)}
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		if args[0] == "" {
			return usagef("invalid argument NAME: it is empty")
		}
		return g.changeAuth(ctx, "role "+args[0]+" added", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.AddRole(ctx, args[0])
		})
	})
}

func newRoleGetCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{Use: "get NAME", Short: "Print the permissions of a role", Args: cobra.ExactArgs(1)}
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		return g.withClient(ctx, func(ctx context.Context, c *client.Client) error {
			role, h, err := c.AuthRole(ctx, args[0])
			if err != nil {
				return err
			}
			return g.printRole(role, h)
		})
	})
}

type jsonPermission struct {
	Access    string  `json:"access"`
	Key       *string `json:"key,omitempty"`
	KeyBase64 string  `json:"key_base64,omitempty"`
	End       *string `json:"end,omitempty"`
	EndBase64 string  `json:"end_base64,omitempty"`
}

func (g *globals) printRole(role kv.AuthRole, h kv.Header) error {
	if g.output == "json" {
		permissions := make([]jsonPermission, len(role.Permissions))
		for i, p := range role.Permissions {
			out := jsonPermission{Access: p.Access.String()}
			out.Key, out.KeyBase64 = jsonText(p.Key)
			if len(p.End) > 0 {
				out.End, out.EndBase64 = jsonText(p.End)
			}
			permissions[i] = out
		}
		return printJSON(g.std.out, map[string]any{"permissions": permissions, "revision": int64(h.Revision)})
	}
	for _, p := range role.Permissions {
		if _, err := fmt.Fprintf(g.std.out, "%s %s\n", p.Access, keysText(p.Key, p.End)); err != nil {
			return err
		}
	}
	return nil
}

func newRoleListCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{Use: "ls", Short: "List the roles", Args: cobra.NoArgs, Aliases: []string{"list"}}
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, _ []string) error {
		return g.printNames(ctx, "roles", func(ctx context.Context, c *client.Client) ([]string, kv.Header, error) {
			return c.AuthRoles(ctx)
		})
	})
}

func newRoleDelCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{
		Use: "del NAME", Short: "Delete a role and revoke it from all users",
		Args: cobra.ExactArgs(1), Aliases: []string{"delete"},
	}
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		return g.changeAuth(ctx, "role "+args[0]+" deleted", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.DeleteRole(ctx, args[0])
		})
	})
}

func newRoleGrantCommand(g *globals) *cobra.Command {
	var flags keysFlags
	cmd := &cobra.Command{
		Use: "grant ROLE read|write|readwrite KEY", Short: "Grant a role the permission to read or write keys",
		Long:    "Grant a role the permission to read or write a key, or several keys.",
		Example: "  concord role grant web read --prefix config/\n  concord role grant web readwrite sessions/a --to sessions/f",
		Args:    cobra.RangeArgs(3, 4),
	}
	flags.add(cmd)
	g.addYesFlag(cmd.Flags())
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		p := kv.Permission{}
		for p.Access.String() != args[1] {
			p.Access++
			if p.Access > kv.ReadWriteAccess {
				return usagef("invalid access %q: must be read, write or readwrite", args[1])
			}
		}
		var err error
		if p.Key, p.End, err = flags.keys(args[2:]); err != nil {
			return err
		}
		if flags.prefix && args[2] == "" {
			err = g.confirm(ctx, emptyPrefixGrant)
		} else if len(p.End) > 0 {
			_, err = fmt.Fprintf(g.std.err, "grant %s access to %s\n", p.Access, keysText(p.Key, p.End))
		}
		if err != nil {
			return err
		}
		return g.changeAuth(ctx, "role "+args[0]+" updated", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.GrantPermission(ctx, args[0], p)
		})
	})
}

func newRoleRevokeCommand(g *globals) *cobra.Command {
	var flags keysFlags
	cmd := &cobra.Command{
		Use: "revoke ROLE KEY", Short: "Revoke a permission from a role",
		Long: "Revoke a permission from a role. The keys must be exactly the keys of the permission.",
		Args: cobra.RangeArgs(2, 3),
	}
	flags.add(cmd)
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		key, end, err := flags.keys(args[1:])
		if err != nil {
			return err
		}
		return g.changeAuth(ctx, "role "+args[0]+" updated", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.RevokePermission(ctx, args[0], key, end)
		})
	})
}
