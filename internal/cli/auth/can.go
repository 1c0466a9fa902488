package auth

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// NewCanCommand returns the command 'concord can'.
func NewCanCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var flags cmdutil.RangeFlags
	cmd := &cobra.Command{
		Use: "can TOKEN|USER|JWT read|write|readwrite KEY", Short: "Check whether a user or access token can read or write keys",
		Long: "Check whether a user or an access token can read or write a key, or several keys, and\n" +
			"print the permission that allows it. If access is denied, the exit code is 6.\n\n" +
			"A token is specified by its name, its ID or its secret. The secret is not sent, only\n" +
			"its hash. Use - to read it from standard input. If a user and a token have the same\n" +
			"name, write user:NAME or token:NAME. Every caller can check its own permissions.\n\n" +
			"A JWT is sent to the member, which explains the result of each rule. This needs the role\nconcord:auth.",
		Example: "  concord can alice read --prefix app/\n  concord can - write app/config < web.token",
		Args:    cobra.RangeArgs(3, 4),
	}
	flags.AddFlags(cmd)
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error { return runCan(ctx, env, &flags, args) })
}

func runCan(ctx context.Context, env *cmdutil.Env, flags *cmdutil.RangeFlags, args []string) error {
	key, end, err := flags.Range(args[2:])
	if err != nil {
		return err
	}
	if len(key) == 0 {
		return usererr.Usagef("invalid argument KEY: it is empty; --prefix '' selects all keys")
	}
	who, err := readArgument(env.Streams, args[0])
	if err != nil {
		return err
	}
	who, secret, err := parseTokenArgument(who)
	if err != nil {
		return err
	}
	if secret {
		who = "token:" + who
	}
	access, err := wire.ToAccess(args[1])
	if err != nil {
		return err
	}
	p := kv.Permission{Access: access, Key: key, End: end}
	// Also check for "eyJhbGci", the encoded start of a typical JWT header, so that a truncated JWT
	// is recognized too.
	if trust.IsJWT(who) || strings.HasPrefix(who, "eyJhbGci") {
		return runCanJWT(ctx, env, who, p)
	}
	result, err := cmdutil.Call(ctx, env, func(c *client.Client, ctx context.Context) (kv.AccessDecision, error) {
		return c.CanByName(ctx, who, p)
	})
	if err != nil {
		return err
	}
	if err := env.PrintValue(wire.FromDecision(&result), accessText(&result)); err != nil {
		return err
	}
	if !result.Allowed {
		return clierr.Exit(clierr.ExitDenied)
	}
	return nil
}

func runCanJWT(ctx context.Context, env *cmdutil.Env, jwt string, p kv.Permission) error {
	result, err := cmdutil.Call(ctx, env, func(c *client.Client, ctx context.Context) (client.JWTResult, error) {
		return c.CanJWT(ctx, jwt, p)
	})
	if err != nil {
		return err
	}
	decision, err := wire.ToDecision(&result.AccessResult)
	if err != nil {
		return err
	}
	lines := []string{result.Refused}
	if result.Refused == "" {
		lines = []string{accessText(&decision), "logs in as " + result.Name}
	}
	if err := env.PrintValue(result, strings.Join(append(lines, result.Details...), "\n  ")); err != nil || decision.Allowed {
		return err
	}
	return clierr.Exit(clierr.ExitDenied)
}

func accessText(v *kv.AccessDecision) string {
	var rules []string
	for i := range v.Rules {
		source := "the token"
		if v.Rules[i].Role != "" {
			source = "role " + v.Rules[i].Role
		}
		rules = append(rules, source+": "+permissionText(v.Rules[i].Permission))
	}
	switch {
	case v.Allowed && len(rules) > 0:
		return "allowed by " + strings.Join(rules, ", and ")
	case v.Allowed:
		return "allowed: " + v.Because.String()
	case v.Missing != nil:
		return "denied: missing permission " + permissionText(kv.Permission{Access: v.MissingAccess, Key: v.Missing})
	}
	return "denied: " + v.Because.String()
}
