package auth

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// NewUserCommand returns the command 'concord user'.
func NewUserCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("user", "Manage users, their passwords and roles",
		"While authentication is enabled, a user logs in with a password or a client\n"+
			"certificate and has the permissions of all its roles. See 'concord auth enable'.",
		newUserAddCommand(std), newUserGetCommand(std),
		newListCommand(std, "users", (*client.Client).Users), newUserDelCommand(std),
		newUserPasswdCommand(std), newUserGrantCommand(std), newUserRevokeCommand(std))
}

func newUserAddCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var noPassword bool
	cmd := &cobra.Command{
		Use: "add NAME", Short: "Add a user",
		Long:        "Add a user. The command prompts for the password, or reads it from standard input.",
		Example:     "  concord user add alice\n  concord user add alice < password-file\n  concord user add backup --no-password",
		Args:        cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	cmd.Flags().BoolVar(&noPassword, "no-password", false, "add a user that can log in only with a client certificate")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if args[0] == "" {
			return usererr.Usagef("invalid argument NAME: it is empty")
		}
		user := kv.NewUser{Name: args[0], NoPassword: noPassword}
		if !noPassword {
			var err error
			if user.Password, err = env.ReadNewPassword("Password of " + args[0]); err != nil {
				return err
			}
		}
		return changeAuth(ctx, env, "user "+args[0]+" added", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.AddUser(ctx, user)
		})
	})
}

func newUserGetCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{Use: "get NAME", Short: "Print the roles of a user", Args: cobra.ExactArgs(1)}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return env.PrintNames(ctx, "roles", func(ctx context.Context, c *client.Client) ([]string, kv.Header, error) {
			user, h, err := c.User(ctx, args[0])
			return user.Roles, h, err
		})
	})
}

func newUserDelCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "del NAME", Short: "Delete a user and invalidate its login tokens",
		Args: cobra.ExactArgs(1), Aliases: []string{"delete", "rm", "remove"},
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	env.AddYesFlag(cmd.Flags())
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return changeAuth(ctx, env, "user "+args[0]+" deleted", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			if err := confirmUserDeletion(ctx, env, c, args[0]); err != nil {
				return kv.Header{}, err
			}
			h, err := c.DeleteUser(ctx, args[0])
			if err == nil {
				noteDescendants(ctx, env, c, "user:"+args[0])
			}
			return h, err
		})
	})
}

func confirmUserDeletion(ctx context.Context, env *cmdutil.Env, c *client.Client, name string) error {
	user, _, err := c.User(ctx, name)
	if err != nil {
		return err
	}
	text := "end the logins of the user " + name
	if len(user.Roles) > 0 {
		text += ", who has these roles: " + cmdutil.NameList(user.Roles)
	}
	return env.Confirm(ctx, text)
}

func newUserPasswdCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "passwd NAME", Short: "Change the password of a user",
		Long:        "Change the password of a user. The command prompts for the password, or reads it from\nstandard input.",
		Args:        cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		password, err := env.ReadNewPassword("New password of " + args[0])
		if err != nil {
			return err
		}
		return changeAuth(ctx, env, "password of "+args[0]+" changed", func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return c.SetPassword(ctx, args[0], password)
		})
	})
}

func newUserGrantCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "grant USER ROLE", Short: "Grant a role to a user",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	return userRoleCommand(env, cmd,
		"role %[2]s granted to user %[1]s", func(c *client.Client, ctx context.Context, user, role string) (kv.Header, error) {
			if r, _, err := c.AuthRole(ctx, role); err == nil { // without the right to read the role, the caller can still grant it
				for _, p := range r.Permissions {
					fmt.Fprintf(env.Err, "grant %s access to %s\n", p.Access, cmdutil.RangeText(p.Key, p.End))
				}
			}
			return c.GrantRole(ctx, user, role)
		})
}

func newUserRevokeCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "revoke USER ROLE", Short: "Revoke a role from a user",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	return userRoleCommand(env, cmd, "role %[2]s revoked from user %[1]s", (*client.Client).RevokeRole)
}

// userRoleCommand sets up a command with the arguments USER and ROLE. On success, the command
// prints fmt.Sprintf(done, USER, ROLE).
func userRoleCommand(
	env *cmdutil.Env, cmd *cobra.Command, done string,
	change func(c *client.Client, ctx context.Context, user, role string) (kv.Header, error),
) *cobra.Command {
	cmd.Args = cobra.ExactArgs(2)
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return changeAuth(ctx, env, fmt.Sprintf(done, args[0], args[1]), func(ctx context.Context, c *client.Client) (kv.Header, error) {
			return change(c, ctx, args[0], args[1])
		})
	})
}
