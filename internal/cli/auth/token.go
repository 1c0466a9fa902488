package auth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/clockdiff"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/kv"
)

// NewTokenCommand returns the command 'concord token'.
func NewTokenCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("token", "Create, list, limit and revoke access tokens for programs",
		"An access token is a secret ("+kv.TokenPrefix+"…) with its own roles and permissions. Programs\n"+
			"use it instead of a user and password. It is valid on all members and for all APIs,\n"+
			"until it is revoked or expires. The secret is printed once, when the token is created:\n"+
			"the cluster stores only a hash.",
		newTokenCreateCommand(std), newTokenListCommand(std), newTokenRevokeCommand(std),
		newTokenSetCommand(std), newTokenSuspendCommand(std), newTokenResumeCommand(std))
}

type tokenOptions struct {
	name           string
	roles          []string
	prefixes, keys []string
	allow          string
	ttl            flagvalue.TTL
	all, login     bool
}

func newTokenCreateCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts tokenOptions
	cmd := &cobra.Command{
		Use: "create", Short: "Create an access token and print its secret",
		Long: "Create an access token. The secret is written to standard output, and a description of\n" +
			"the token to standard error.\n\n" +
			"The roles are those of 'concord role', where root has all permissions. The roles\n" +
			"concord:cluster, concord:auth, concord:backup and concord:telemetry permit parts of\n" +
			"the administration. They permit no requests for keys, but concord:auth can create tokens\n" +
			"for all keys, concord:backup can copy them, and concord:cluster can erase the audit.",
		Example: "  concord token create --name web --prefix app/ --allow read --ttl 720h > web.token\n" +
			"  concord token create --role concord:backup\n  concord token create --name alice --role root --login",
		Args:        cobra.NoArgs,
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	flags := cmd.Flags()
	flags.StringVar(&opts.name, "name", "", "unique name of the token, for 'concord token revoke'")
	flags.StringArrayVar(&opts.roles, "role", nil, "role of the token; can be repeated")
	flags.StringArrayVar(&opts.prefixes, "prefix", nil, "permit access to all keys that start with this prefix, see --allow; can be repeated")
	flagvalue.OnEmpty(flags, flagvalue.Accept, "prefix")
	flags.StringArrayVar(&opts.keys, "key", nil, "permit access to this key, see --allow; can be repeated")
	flags.BoolVar(&opts.all, "all", false, "permit access to all keys, see --allow")
	flags.StringVar(&opts.allow, "allow", "",
		"access to the keys of --prefix, --key and --all: read, write or readwrite; for different kinds of access, use --role")
	cmdutil.RejectRepeated(flags, "allow")
	flags.BoolVar(&opts.login, "login", false, "print a code for 'concord login', which also contains the addresses of the cluster")
	env.AddYesFlag(flags)
	flags.Var(&opts.ttl, "ttl", "time until the token expires, for example 30m or 720h; 0 means never")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, _ []string) error { return runTokenCreate(ctx, env, &opts) })
}

// request converts the flags to a request for a new access token. The caller must set the token's
// ID in the request.
func (o *tokenOptions) request() (r kv.NewAccessToken, err error) {
	access := map[string]kv.Access{"read": kv.ReadAccess, "write": kv.WriteAccess, "readwrite": kv.ReadWriteAccess}
	allowed, known := access[o.allow]
	hasKeys := len(o.prefixes)+len(o.keys) > 0 || o.all
	switch {
	case slices.Contains(o.prefixes, "") && !o.all:
		return r, cmdutil.ErrEmptyGrant
	case o.all && strings.Join(slices.Concat(o.prefixes, o.keys), "") != "":
		return r, usererr.Usagef("--all cannot be combined with --prefix or --key")
	case o.allow != "" && !known:
		return r, usererr.Usagef("invalid value %q for --allow: must be read, write or readwrite", o.allow)
	case o.allow != "" && !hasKeys:
		return r, usererr.Usagef("--allow requires --prefix or --key")
	case hasKeys && o.allow == "":
		return r, usererr.Usagef("--prefix and --key require --allow read, write or readwrite")
	case !utf8.ValidString(o.name): // the JSON encoder would change the name
		return r, usererr.Usagef("invalid value %q for --name: it is not valid UTF-8", o.name)
	case !hasKeys && len(o.roles) == 0:
		return r, usererr.Usagef("the token would have no permissions: specify --role, or --prefix or --key with --allow")
	}
	r = kv.NewAccessToken{Name: o.name, Roles: o.roles, TTL: time.Duration(o.ttl)}
	for _, key := range slices.Concat(o.prefixes, o.keys) {
		if err := cmdutil.CheckKey("key", key); err != nil {
			return r, err
		}
	}
	prefixes := o.prefixes
	if o.all {
		prefixes = []string{""}
	}
	for _, prefix := range prefixes {
		key, end, err := cmdutil.KeyRange([]byte(prefix), nil, true, false)
		if err != nil {
			return r, err
		}
		r.Permissions = append(r.Permissions, kv.Permission{Access: allowed, Key: key, End: end})
	}
	for _, key := range o.keys {
		if key == "" {
			return r, usererr.Usagef("invalid value for --key: it is empty")
		}
		r.Permissions = append(r.Permissions, kv.Permission{Access: allowed, Key: []byte(key)})
	}
	return r, nil
}

// runTokenCreate generates the secret on this machine and sends only its hash to the
// cluster.
func runTokenCreate(ctx context.Context, env *cmdutil.Env, opts *tokenOptions) error {
	request, err := opts.request()
	if err != nil {
		return err
	}
	warnAboutPatterns(env, request.Permissions...)
	grant := "grant " + rightsText(request.Roles, request.Permissions)
	if opts.all {
		if err := env.Confirm(ctx, grant); err != nil {
			return err
		}
	} else if env.Format != "json" {
		fmt.Fprintln(env.Err, grant)
	}
	secret := kv.NewSecretToken()
	if request.ID, err = kv.ParseSecretToken(secret); err != nil {
		return fmt.Errorf("generate a secret: %w", err)
	}
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		// Build the code that the user pastes into 'concord login'. Do this before creating the
		// token, so that an error leaves no unused token in the cluster.
		if opts.login {
			if secret, err = loginCode(ctx, c, secret); err != nil {
				return err
			}
		}
		ctx, clocks := clockdiff.Measure(ctx)
		t, h, err := c.CreateToken(ctx, request)
		if err != nil {
			return err
		}
		if t.Expires != 0 {
			warnAboutEarlyExpiry(env, request.TTL, t.Expires.Sub(h.Time)+clocks.Ahead())
		}
		if env.Format == "json" {
			return output.PrintJSON(env.Out, wire.CreatedToken{Token: wire.FromToken(&t, h.Time), Secret: secret, Header: wire.FromHeader(h)})
		}
		lifetime := "valid until it is revoked"
		if t.Expires != 0 {
			lifetime = "valid for " + t.Expires.Sub(h.Time).String()
		}
		fmt.Fprintf(env.Err, "token %s: %s; %s\n", tokenLabel(t.ID.String(), t.Name), rightsText(t.Roles, t.Permissions), lifetime)
		if opts.login {
			fmt.Fprintln(env.Err, "Run 'concord login' on your machine, and paste this code:")
		}
		_, err = fmt.Fprintln(env.Out, secret)
		return err
	})
}

// warnAboutEarlyExpiry warns if a new token has clearly less time left by the local clock than its
// TTL. The leader's clock determines its deadline, which stays when that clock is corrected.
func warnAboutEarlyExpiry(env *cmdutil.Env, ttl, left time.Duration) {
	if early := ttl - left; early > clockdiff.Tolerance {
		fmt.Fprintf(env.Err, "warning: the clocks differ, so the token may expire at least %s early; synchronize them, and create a new token\n",
			kv.FormatDuration(min(early, ttl).Round(time.Second)))
	}
}

// loginCode returns the text that a user pastes into 'concord login'. It encodes the access token
// and how to reach the cluster.
func loginCode(ctx context.Context, c *client.Client, token string) (string, error) {
	id, err := cmdutil.Identity(ctx, c)
	if err != nil {
		return "", err
	}
	code := invitation.Login{Token: token}
	code.Target, _, err = cmdutil.Target(ctx, c, &id)
	return code.Encode(), err
}

func tokenLabel(id, name string) string {
	if name == "" {
		return id
	}
	return name + " (" + id + ")"
}

func rightsText(roles []string, permissions []kv.Permission) string {
	var all []string
	for _, role := range roles {
		all = append(all, "role "+role)
	}
	for _, p := range permissions {
		all = append(all, permissionText(p))
	}
	return strings.Join(all, ", ")
}

func permissionText(p kv.Permission) string {
	return p.Access.String() + " " + cmdutil.RangeText(p.Key, p.End)
}

func newTokenListCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "ls", Short: "List the access tokens, without their secrets", Args: cobra.NoArgs, Aliases: []string{"list"},
		Long: "List the access tokens, without their secrets. A caller that cannot manage tokens sees\n" +
			"only its own token. LAST USED is the last use on the member that responds, rounded to\n" +
			"an hour. MACHINE is the machine whose root token it is. CREATED BY is empty for a token from\n" +
			"before feature level 3, and for one that a member has created itself.",
	}
	return env.Command(cmd, []string{"table", "json"}, func(ctx context.Context, _ []string) error {
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			all, h, err := c.AccessTokens(ctx)
			if err != nil {
				return err
			}
			// The error is ignored: only administrators may list expired tokens.
			expired, _ := c.ExpiredTokens(ctx)
			if env.Format == "json" {
				return output.PrintJSON(env.Out, struct {
					wire.Tokens
					Expired []client.ExpiredToken `json:"expired,omitempty"`
				}{wire.FromTokens(all, h), expired})
			}
			defer noteExpired(env.Err, expired)
			var rows [][]string
			for i := range all {
				rows = append(rows, tokenRow(&all[i], h.Time))
			}
			header := []string{"ID", "NAME", "PERMISSIONS", "AGE", "EXPIRES IN", "LAST USED", "MACHINE", "CREATED BY", "LIMITS"}
			return output.PrintTable(env.Out, header, rows)
		})
	})
}

func noteExpired(w io.Writer, all []client.ExpiredToken) {
	const shown = 10
	for _, t := range all[max(0, len(all)-shown):] {
		fmt.Fprintf(w, "expired: %s at %s\n", output.ReplaceUnprintable(tokenLabel(t.ID, t.Name)), cmdutil.LocalTime(t.ExpiredAt))
	}
	if len(all) > shown {
		fmt.Fprintf(w, "%d more tokens have expired in the last week; -o json lists them\n", len(all)-shown)
	}
}

func tokenRow(t *kv.AccessToken, now kv.Time) []string {
	seconds := func(d time.Duration) string { return d.Round(time.Second).String() }
	expires, used := "never", "-"
	if t.Expires != 0 {
		expires = seconds(t.Expires.Sub(now))
	}
	if !t.LastUsed.IsZero() {
		used = t.LastUsed.Local().Format("2006-01-02 15h")
	}
	text := func(s string) string { return output.OrDash(output.Printable([]byte(s))) }
	return []string{
		t.ID.String(), text(t.Name), rightsText(t.Roles, t.Permissions), seconds(now.Sub(t.Created)), expires, used,
		text(t.MachineName()), text(t.Creator), text(t.Limits.String()),
	}
}

func newTokenRevokeCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "revoke TOKEN|ID|NAME", Short: "Revoke an access token on all members",
		Long: "Revoke an access token, which is specified by its name, its ID or its secret. The secret\n" +
			"is not sent, only its hash. Use - to read the argument from standard input, where other\n" +
			"users of this machine cannot see it. A login code, a join token, or the token of a login\n" +
			"at an issuer is also accepted.\n\n" +
			"All members then reject requests with the token and end its watches.",
		Example:     "  concord token revoke web\n  concord token revoke - < leaked.token\n  concord token revoke --machine n3",
		Args:        cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	machine := cmd.Flags().Bool("machine", false,
		"the argument is the name of a machine: revoke all its root tokens, and the unused join tokens that it has created")
	env.AddYesFlag(cmd.Flags())
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if *machine {
			return revokeMachine(ctx, env, args[0])
		}
		text, err := readArgument(std, args[0])
		if err != nil {
			return err
		}
		if strings.HasPrefix(text, invitation.JoinPrefix) {
			return revokeJoinToken(ctx, env, text)
		}
		if _, isLogin := trust.LoginID(text); isLogin {
			return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error { return endLogin(ctx, env, c, text) })
		}
		if trust.IsJWT(text) {
			return usererr.Usagef("a JWT cannot be revoked; end the access of its subject with 'concord auth offboard'")
		}
		token, _, err := parseTokenArgument(text)
		if err != nil {
			return err
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			t, err := c.RevokeTokenByName(ctx, token)
			// Return the error without its details, because they quote the text from standard
			// input, which can be a secret.
			if args[0] == "-" && errors.Is(err, kv.ErrTokenNotFound) {
				return kv.ErrTokenNotFound
			}
			if err != nil {
				return err
			}
			defer noteDescendants(ctx, env, c, "token:"+cmp.Or(t.Name, t.ID))
			revoked := wire.RevokedToken{ID: t.ID, Name: t.Name, Header: wire.FromHeader(t.Header)}
			return env.PrintValue(revoked, "token "+tokenLabel(t.ID, t.Name)+" revoked")
		})
	})
}

// revokeMachine revokes the credentials of a machine.
func revokeMachine(ctx context.Context, env *cmdutil.Env, machine string) error {
	if strings.HasPrefix(machine, kv.TokenPrefix) {
		return usererr.Usagef("--machine requires the name of a machine, not a token")
	}
	cfg, err := env.ClientConfig()
	if err != nil {
		return err
	}
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	all, _, err := c.AccessTokens(ctx)
	if err != nil {
		return err
	}
	tokens := cmdutil.CredentialsOf(machine, all)
	if len(tokens) > 0 {
		if err := env.Confirm(ctx, "revoke "+cmdutil.NameList(cmdutil.TokenNames(tokens))); err != nil {
			return err
		}
	}
	revoked, remaining, err := cmdutil.RevokeTokens(ctx, c, tokens, cfg.Token)
	if err != nil {
		return fmt.Errorf("revoke %s: %w", cmdutil.NameList(cmdutil.TokenNames(remaining)), err)
	}
	if len(revoked) == 0 {
		return fmt.Errorf("no token that the caller can list belongs to the machine %q: %w", machine, kv.ErrTokenNotFound)
	}
	names := cmdutil.TokenNames(revoked)
	return env.PrintValue(map[string][]string{"revoked_tokens": names}, "tokens revoked: "+cmdutil.NameList(names))
}

// revokeJoinToken revokes the remaining uses of a join token.
func revokeJoinToken(ctx context.Context, env *cmdutil.Env, text string) error {
	token, err := invitation.ParseToken(text)
	if err != nil {
		return err
	}
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		revoked := 0
		for _, id := range token.Entries() {
			if _, err := c.RevokeAccessToken(ctx, id); err == nil {
				revoked++
			} else if !errors.Is(err, kv.ErrTokenNotFound) {
				return err
			}
		}
		if revoked == 0 {
			return fmt.Errorf("the join token has no remaining use: %w", kv.ErrTokenNotFound)
		}
		return env.PrintValue(map[string]int{"revoked_uses": revoked},
			fmt.Sprintf("join token revoked; it had %d of %d uses left", revoked, token.Uses))
	})
}

func readArgument(std cmdutil.Streams, arg string) (string, error) {
	if arg == "-" {
		return cmdutil.ReadFirstLine(std.In, "standard input is empty")
	}
	return arg, nil
}

// parseTokenArgument parses a command-line argument that identifies an access token. A name or ID
// is returned unchanged. If arg contains the secret token itself, the result is the token's ID,
// which is a hash of the secret.
func parseTokenArgument(arg string) (name string, isSecret bool, err error) {
	if strings.HasPrefix(arg, invitation.LoginPrefix) {
		code, err := invitation.ParseLogin(arg)
		if err != nil {
			return "", true, err
		}
		arg = code.Token
	}
	switch {
	case strings.HasPrefix(arg, kv.TokenPrefix):
		id, err := cmdutil.ParseAccessToken(arg)
		return wire.FromTokenID(id), true, err
	case arg == "":
		return "", false, usererr.Usagef("invalid token name: it is empty; 'concord token ls' lists names and IDs")
	}
	return arg, false, nil
}
