package auth

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// NewLogoutCommand returns the command 'concord logout'.
func NewLogoutCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "logout", Short: "End the login of 'concord login --sso'", Args: cobra.NoArgs,
		Long: "End the login of 'concord login --sso' on all members, also for the programs to which it was\n" +
			"exported. The profile remains for the next login. The session at the issuer does not end.",
	}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, _ []string) error {
		return withOwnToken(env, func(c *client.Client, token string) error { return logOut(ctx, env, c, token) })
	})
}

// withOwnToken creates a client, and calls f with the client and the token that the client uses. It
// reads the credentials only once, because they can come from a pipe.
func withOwnToken(env *cmdutil.Env, f func(c *client.Client, token string) error) error {
	cfg, err := env.ClientConfig()
	if err != nil {
		return err
	}
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	return f(c, cfg.Token)
}

func logOut(ctx context.Context, env *cmdutil.Env, c *client.Client, token string) error {
	if _, isLogin := trust.LoginID(token); !isLogin {
		return usererr.WithHint(kv.Errorf(kv.FailedPrecondition, "this connection has no login of 'concord login --sso'; nothing was changed"),
			"'concord token revoke' ends an access token, and 'concord profile rm' deletes a profile.")
	}
	err := endLogin(ctx, env, c, token)
	if errors.Is(err, kv.ErrInvalidAuthToken) {
		return env.PrintValue(client.IssuerLogins{Logins: []client.IssuerLogin{}}, "the login has already ended")
	}
	return err
}

// endLogin ends the login to which the token belongs, and prints the result.
func endLogin(ctx context.Context, env *cmdutil.Env, c *client.Client, token string) error {
	l, err := c.EndIssuerLogin(ctx, token)
	if err != nil {
		return err
	}
	return env.PrintValue(client.IssuerLogins{Logins: []client.IssuerLogin{l}}, "login of "+output.ReplaceUnprintable(l.Name)+" ended")
}

func newIssuerLoginCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("login", "List and end the logins of people and programs",
		"WHO is the ID of one login, or selects all logins of an email address or of oidc:ISSUER:SUBJECT.",
		newLoginListCommand(std), newLoginEndCommand(std))
}

func newLoginListCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{Use: "ls [WHO]", Short: "List the current logins", Args: cobra.MaximumNArgs(1), Aliases: []string{"list"}}
	return env.Command(cmd, trustFormats, func(ctx context.Context, args []string) error {
		if len(args) > 0 && !isWho(args[0]) {
			return errWho
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			all, err := c.IssuerLogins(ctx, strings.Join(args, ""))
			if err != nil {
				return err
			}
			if env.Format == "json" {
				return output.PrintJSON(env.Out, all)
			}
			if all.More {
				fmt.Fprintln(env.Err, "The list is incomplete. Select logins with WHO.")
			}
			return printLogins(env.Out, all.Logins)
		})
	})
}

var errWho = usererr.Usagef("WHO must be the ID of a login, an email address or oidc:ISSUER:SUBJECT; " +
	"for the token of a login, use 'concord token revoke -'")

// isWho reports whether text is valid as the argument that selects whose logins a command affects.
// It rejects secrets. It also rejects an empty text, because that would select all logins.
func isWho(text string) bool { return text != "" && !trust.IsSecret(text) }

func printLogins(w io.Writer, all []client.IssuerLogin) error {
	var rows [][]string
	for _, l := range all {
		rows = append(rows, []string{l.ID, output.ReplaceUnprintable(l.Name), strings.Join(l.Rules, ", "), cmdutil.LocalTime(l.ExpiresAt)})
	}
	return output.PrintTable(w, []string{"ID", "NAME", "RULES", "EXPIRES"}, rows)
}

func newLoginEndCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "rm WHO", Short: "End one login, or all logins of a person", Args: cobra.ExactArgs(1), Aliases: []string{"delete"},
		Long: "End one login, or all logins of a person or program. The command first lists them, and asks\n" +
			"on a terminal. Unlike 'concord auth offboard', it ends no token or rule, and a new login is\n" +
			"possible at once.",
		Example:     "  concord issuer login rm alice@example.com\n  concord issuer login rm 5f0c2e9a41b7d368",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	env.AddYesFlag(cmd.Flags())
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if !isWho(args[0]) {
			return errWho
		}
		return withOwnToken(env, func(c *client.Client, token string) error { return endLogins(env.Paced(ctx), env, c, args[0], token) })
	})
}

func endLogins(ctx context.Context, env *cmdutil.Env, c *client.Client, who, ownToken string) error {
	all, err := c.IssuerLogins(ctx, who)
	if err != nil {
		return err
	}
	if len(all.Logins) == 0 {
		return usererr.WithHint(kv.Errorf(kv.NotFound, "no current login belongs to %q", who), "'concord issuer login ls' lists the logins.")
	}
	if err := printLogins(env.Err, all.Logins); err != nil {
		return err
	}
	count := output.Count(len(all.Logins), "login")
	if err := env.Confirm(ctx, "end "+count); err != nil {
		return err
	}
	own, _ := trust.LoginID(ownToken)
	for _, id := range ownLast(all.Logins, own.String()) {
		if _, err := c.EndIssuerLogin(ctx, id); err != nil && !errors.Is(err, kv.ErrTokenNotFound) {
			return kv.WithNextStep(fmt.Errorf("end the login %s: %w", id, err), "other logins may have ended; repeat the command")
		}
	}
	if all.More {
		return kv.Errorf(kv.FailedPrecondition, "%s ended, but %q has more; repeat the command", count, who)
	}
	return env.PrintValue(all, count+" ended")
}

// ownLast returns the IDs of the given logins in the order in which to revoke them. The caller's
// own login is last, because without it the caller could not revoke the others.
func ownLast(logins []client.IssuerLogin, own string) []string {
	var others, last []string
	for _, l := range logins {
		if l.ID == own {
			last = append(last, l.ID)
		} else {
			others = append(others, l.ID)
		}
	}
	return append(others, last...)
}
