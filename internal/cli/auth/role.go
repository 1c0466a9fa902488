package auth

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// NewRoleCommand returns the command 'concord role'.
func NewRoleCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("role", "Manage roles and their permissions",
		"A role is a set of permissions to read and write keys. A user has the permissions of\n"+
			"all its roles. The role root has all permissions.",
		newRoleAddCommand(std), newRoleGetCommand(std),
		newListCommand(std, "roles", (*client.Client).AuthRoles), newRoleDelCommand(std),
		newRoleGrantCommand(std), newRoleRevokeCommand(std))
}

func newRoleAddCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "add NAME", Short: "Add a role without permissions", Args: cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if args[0] == "" {
			return usererr.Usagef("invalid argument NAME: it is empty")
		}
		return changeAuth(ctx, env, "role "+args[0]+" added", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.AddRole(ctx, args[0])
		})
	})
}

func newRoleGetCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{Use: "get NAME", Short: "Print the permissions of a role", Args: cobra.ExactArgs(1)}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			role, h, err := c.AuthRole(ctx, args[0])
			if err != nil {
				return err
			}
			return printRole(&env.Printer, role, h)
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

func printRole(printer *cmdutil.Printer, role kv.AuthRole, h kv.Header) error {
	if printer.Format == "json" {
		permissions := make([]jsonPermission, len(role.Permissions))
		for i, p := range role.Permissions {
			out := jsonPermission{Access: p.Access.String()}
			out.Key, out.KeyBase64 = output.JSONText(p.Key)
			if len(p.End) > 0 {
				out.End, out.EndBase64 = output.JSONText(p.End)
			}
			permissions[i] = out
		}
		return output.PrintJSON(printer.Out, map[string]any{"permissions": permissions, "revision": int64(h.Revision)})
	}
	for _, p := range role.Permissions {
		if _, err := fmt.Fprintf(printer.Out, "%s %s\n", p.Access, cmdutil.RangeText(p.Key, p.End)); err != nil {
			return err
		}
	}
	return nil
}

func newRoleDelCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "del NAME", Short: "Delete a role and revoke it from all users",
		Args: cobra.ExactArgs(1), Aliases: []string{"delete", "rm", "remove"},
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	env.AddYesFlag(cmd.Flags())
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return changeAuth(ctx, env, "role "+args[0]+" deleted", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			if err := confirmRoleDeletion(ctx, env, c, args[0]); err != nil {
				return kv.Header{}, err
			}
			return c.DeleteRole(ctx, args[0])
		})
	})
}

// confirmRoleDeletion prints the users, tokens and issuer rules that have the role, and asks the
// user to confirm its deletion.
func confirmRoleDeletion(ctx context.Context, env *cmdutil.Env, c *client.Client, role string) error {
	var holders []string
	add := func(name string, roles []string) {
		if slices.Contains(roles, role) {
			holders = append(holders, name)
		}
	}
	users, _, err := c.Users(ctx)
	if err != nil {
		return err
	}
	for _, name := range users {
		user, _, _ := c.User(ctx, name) // it may have been deleted meanwhile
		add("user:"+name, user.Roles)
	}
	tokens, _, _ := c.AccessTokens(ctx) // etcd has no tokens and no issuers
	for _, t := range tokens {
		add(kv.TokenUser(t.ID, t.Name), t.Roles)
	}
	issuers, _ := c.Issuers(ctx)
	for _, r := range issuers.Rules {
		add("rule:"+r.Name, r.Roles)
	}
	if len(holders) == 0 {
		return nil
	}
	return env.Confirm(ctx, "take the role "+role+" from "+cmdutil.NameList(holders))
}

// grantedRange returns the keys of a new permission. args contains KEY, unless all is true.
func grantedRange(flags *cmdutil.RangeFlags, args []string, all bool) (key, end []byte, err error) {
	isRange := flags.Prefix || flags.FromKey || flags.To != ""
	switch {
	case len(args) == 0 && flags.To == "":
		return cmdutil.KeyRange(nil, nil, true, false)
	case len(args) == 0, all && args[0] != "":
		return nil, nil, usererr.Usagef("--all selects all keys, and cannot be combined with KEY or --to; nothing was granted")
	case args[0] == "" && isRange && !all:
		return nil, nil, cmdutil.ErrEmptyGrant
	}
	return flags.Range(args)
}

func newRoleGrantCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var flags cmdutil.RangeFlags
	var all bool
	cmd := &cobra.Command{
		Use: "grant ROLE read|write|readwrite KEY", Short: "Grant a role the permission to read or write keys",
		Long:    "Grant a role the permission to read or write a key, or several keys.",
		Example: "  concord role grant web read --prefix config/\n  concord role grant web readwrite sessions/a --to sessions/f",
		Args: func(cmd *cobra.Command, args []string) error {
			if all && len(args) == 2 {
				return nil
			}
			return cobra.RangeArgs(3, 4)(cmd, args)
		},
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	flags.AddFlags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "grant access to all keys; permits an empty KEY")
	env.AddYesFlag(cmd.Flags())
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		p := kv.Permission{}
		for p.Access.String() != args[1] {
			p.Access++
			if p.Access > kv.ReadWriteAccess {
				return usererr.Usagef("invalid access %q: must be read, write or readwrite", args[1])
			}
		}
		var err error
		if p.Key, p.End, err = grantedRange(&flags, args[2:], all); err != nil {
			return err
		}
		warnAboutPatterns(env, p)
		grant := fmt.Sprintf("grant %s access to %s", p.Access, cmdutil.RangeText(p.Key, p.End))
		if all {
			err = env.Confirm(ctx, grant)
		} else if len(p.End) > 0 {
			_, err = fmt.Fprintln(env.Err, grant)
		}
		if err != nil {
			return err
		}
		return changeAuth(ctx, env, "role "+args[0]+" updated", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			h, err := c.GrantPermission(ctx, args[0], p)
			if err == nil {
				warnAboutKeptAccess(ctx, env, c, args[0], p)
			}
			return h, err
		})
	})
}

// warnAboutKeptAccess prints a warning if granted has not replaced other access to the same range.
// As in etcd, that happens if another permission of the role starts at the same key.
func warnAboutKeptAccess(ctx context.Context, env *cmdutil.Env, c *client.Client, name string, granted kv.Permission) {
	if granted.Access == kv.ReadWriteAccess {
		return
	}
	role, _, _ := c.AuthRole(ctx, name) // the grant has succeeded, even if this call fails
	for _, p := range role.Permissions {
		sameRange := bytes.Equal(p.Key, granted.Key) && bytes.Equal(p.End, granted.End)
		if sameRange && p.Access != granted.Access {
			fmt.Fprintf(env.Err, "warning: the role still has %s access to %s; "+
				"to end it, run 'concord role revoke' for these keys, and repeat this command\n", p.Access, cmdutil.RangeText(p.Key, p.End))
			return
		}
	}
}

// warnAboutPatterns prints a warning for each permission whose key contains *, which is not a
// wildcard. The mistake is likely because commands display the prefix app/ as app/*.
func warnAboutPatterns(env *cmdutil.Env, permissions ...kv.Permission) {
	for _, p := range permissions {
		if before, _, found := bytes.Cut(p.Key, []byte("*")); found {
			fmt.Fprintf(env.Err, "warning: the * in %q is not a wildcard; did you mean --prefix %q?\n", p.Key, before)
		}
	}
}

func newRoleRevokeCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var flags cmdutil.RangeFlags
	cmd := &cobra.Command{
		Use: "revoke ROLE KEY", Short: "Revoke a permission from a role",
		Long:        "Revoke a permission from a role. The keys must be exactly the keys of the permission.",
		Args:        cobra.RangeArgs(2, 3),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	flags.AddFlags(cmd)
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		key, end, err := flags.Range(args[1:])
		if err != nil {
			return err
		}
		return changeAuth(ctx, env, "role "+args[0]+" updated", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.RevokePermission(ctx, args[0], key, end)
		})
	})
}
