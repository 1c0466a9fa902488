package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

func newUserCommand(g *globals) *cobra.Command {
	return newCommandGroup("user", "Manage users, their passwords and roles",
		"While authentication is enabled, a user logs in with a password or a client\n"+
			"certificate and has the permissions of all its roles. See 'concord auth enable'.",
		newUserAddCommand(g), newUserGetCommand(g), newUserListCommand(g), newUserDelCommand(g),
		newUserPasswdCommand(g), newUserGrantCommand(g), newUserRevokeCommand(g))
}

func newUserAddCommand(g *globals) *cobra.Command {
	var noPassword bool
	cmd := &cobra.Command{
		Use: "add NAME", Short: "Add a user",
		Long:    "Add a user. The command prompts for the password, or reads it from standard input.",
		Example: "  concord user add alice\n  concord user add alice < password-file\n  concord user add backup --no-password",
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().BoolVar(&noPassword, "no-password", false, "add a user that can log in only with a client certificate")
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		if args[0] == "" {
			return usagef("invalid argument NAME: it is empty")
		}
		user := kv.NewUser{Name: args[0], NoPassword: noPassword}
		if !noPassword {
			var err error
			if user.Password, err = g.readNewPassword("Password of " + args[0]); err != nil {
				return err
			}
		}
		return g.changeAuth(ctx, "user "+args[0]+" added", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.AddUser(ctx, user)
		})
	})
}

func newUserGetCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{Use: "get NAME", Short: "Print the roles of a user", Args: cobra.ExactArgs(1)}
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		return g.printNames(ctx, "roles", func(ctx context.Context, c *client.Client) ([]string, kv.Header, error) {
			user, h, err := c.User(ctx, args[0])
			return user.Roles, h, err
		})
	})
}

func newUserListCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{Use: "ls", Short: "List the users", Args: cobra.NoArgs, Aliases: []string{"list"}}
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, _ []string) error {
		return g.printNames(ctx, "users", func(ctx context.Context, c *client.Client) ([]string, kv.Header, error) {
			return c.Users(ctx)
		})
	})
}

func newUserDelCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{
		Use: "del NAME", Short: "Delete a user and invalidate its login tokens",
		Args: cobra.ExactArgs(1), Aliases: []string{"delete"},
	}
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		return g.changeAuth(ctx, "user "+args[0]+" deleted", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.DeleteUser(ctx, args[0])
		})
	})
}

func newUserPasswdCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{
		Use: "passwd NAME", Short: "Change the password of a user",
		Long: "Change the password of a user. The command prompts for the password, or reads it from\nstandard input.",
		Args: cobra.ExactArgs(1),
	}
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		password, err := g.readNewPassword("New password of " + args[0])
		if err != nil {
			return err
		}
		return g.changeAuth(ctx, "password of "+args[0]+" changed", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.SetPassword(ctx, args[0], password)
		})
	})
}

func newUserGrantCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{Use: "grant USER ROLE", Short: "Grant a role to a user"}
	return g.userRoleCommand(cmd, "role %[2]s granted to user %[1]s", func(c *client.Client, ctx context.Context, user, role string) (kv.Header, error) {
		if r, _, err := c.AuthRole(ctx, role); err == nil { // without the right to read the role, the caller can still grant it
			for _, p := range r.Permissions {
				fmt.Fprintf(g.std.err, "grant %s access to %s\n", p.Access, keysText(p.Key, p.End))
			}
		}
		return c.GrantRole(ctx, user, role)
	})
}

func newUserRevokeCommand(g *globals) *cobra.Command {
	cmd := &cobra.Command{Use: "revoke USER ROLE", Short: "Revoke a role from a user"}
	return g.userRoleCommand(cmd, "role %[2]s revoked from user %[1]s", (*client.Client).RevokeRole)
}

// userRoleCommand sets up cmd as a command that passes its arguments USER and ROLE to the function
// change. The parameter done is the format of the success message: %[1]s is the user, and %[2]s is
// the role.
func (g *globals) userRoleCommand(cmd *cobra.Command, done string, change func(c *client.Client, ctx context.Context, user, role string) (kv.Header, error)) *cobra.Command {
	cmd.Args = cobra.ExactArgs(2)
	return g.clientCommand(cmd, resultFormats, func(ctx context.Context, args []string) error {
		return g.changeAuth(ctx, fmt.Sprintf(done, args[0], args[1]), func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return change(c, ctx, args[0], args[1])
		})
	})
}
