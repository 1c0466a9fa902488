package cluster

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

const (
	rotationPoll = 250 * time.Millisecond
	// rotationPatience is the time after which the command prints why it is still waiting. Members
	// normally load a secret within a second.
	rotationPatience = 5 * time.Second
)

var stepTexts = map[kv.KeyRotationStep]string{
	kv.KeysDistributed:      "[1/6] The members have received the new keys.",
	kv.KeysUsed:             "[2/6] The members use the new secret, and each machine has a new root token.",
	kv.KeysSecretRetired:    "[3/6] The members reject the old secret.",
	kv.KeysTokensRevoked:    "[4/6] Revoked the tokens",
	kv.KeysAuthorityRetired: "[5/6] The members use the new certificate authority.",
	kv.KeysChecked:          "[6/6] Checked: no member accepts an old key.",
}

// keyRotation is one run of 'concord cluster rotate-keys'.
type keyRotation struct {
	env     *cmdutil.Env
	request kv.KeyRotation
	wait    time.Duration

	cfg         client.Config
	authorities string // the CA certificates in the last response, as PEM
	revoked     []string
}

func newClusterRotateKeysCommand(std cmdutil.Streams) *cobra.Command {
	r := &keyRotation{env: cmdutil.NewEnv(std)}
	cmd := &cobra.Command{
		Use: "rotate-keys", Short: "Replace the secret, the authority and the root tokens of the machines", Args: cobra.NoArgs,
		Long: "Replace the cluster secret, the certificate authority and the root tokens of the machines, in a\n" +
			"cluster of 'concord init --start'. The command requires the role root. After an interruption,\n" +
			"repeat it.\n\n" +
			"Without a flag, the command replaces the secret and starts a transition period. The old authority\n" +
			"and the old root tokens still work, and profiles adopt the new authority when a command uses them. Give\n" +
			"the new ca.pem to all other clients, and then run the command with --finish.\n\n" +
			"After a theft, remove the machine with 'concord cluster remove', and use --now. Clients then\n" +
			"cannot connect until they trust the new authority.\n\n" +
			"All members must respond, except those in --skip. To bring a skipped member back,\n" +
			"stop it and run 'concord join' on its machine with a new token.",
		Example: "  concord cluster rotate-keys\n  concord cluster rotate-keys --finish\n  concord cluster rotate-keys --now --skip n4",
	}
	flags := cmd.Flags()
	flags.BoolVar(&r.request.Now, "now", false, "end all old keys at once, without a transition period")
	flags.BoolVar(&r.request.Finish, "finish", false, "end the transition period")
	flags.StringSliceVar(&r.request.Skip, "skip", nil, "name or ID of a member that receives no keys; can be repeated")
	flags.Var(duration.Flag(&r.wait, 30*time.Second), "wait", "time for which each step waits for the members")
	r.env.AddYesFlag(flags)
	return r.env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, _ []string) error { return r.run(ctx) })
}

func (r *keyRotation) run(ctx context.Context) (err error) {
	if r.request.Now && r.request.Finish {
		return usererr.Usagef("--now and --finish cannot be combined: --now has no transition period")
	}
	if r.wait <= 0 {
		return usererr.Usagef("invalid value %v for --wait: must be positive", r.wait)
	}
	if r.cfg, err = r.env.ClientConfig(); err != nil {
		return err
	}
	r.trustResponses()
	if err := r.withClient(ctx, r.confirm); err != nil {
		return err
	}
	for r.request.Start = !r.request.Finish; ; r.request.Start = false {
		result, err := r.step(ctx)
		if err != nil {
			return err
		}
		r.authorities, r.revoked = result.Authorities, append(r.revoked, result.Revoked...)
		if text := stepTexts[result.Step]; text != "" {
			fmt.Fprintln(r.env.Err, strings.TrimSpace(text+" "+cmdutil.NameList(result.Revoked)))
		}
		if result.Step == kv.KeysInTransition || result.Step == kv.KeysChecked {
			return r.report(ctx, &result)
		}
	}
}

// trustResponses makes new connections also trust the CA certificates that the cluster has sent
// most recently. A key rotation replaces the CA, so the certificate from --tls-ca is no longer
// enough.
func (r *keyRotation) trustResponses() {
	if load := r.cfg.LoadTLS; load != nil {
		r.cfg.LoadTLS = func() *tls.Config {
			cfg := load().Clone()
			if cfg.RootCAs != nil {
				cfg.RootCAs = cfg.RootCAs.Clone()
				cfg.RootCAs.AppendCertsFromPEM([]byte(r.authorities))
			}
			return cfg
		}
	}
}

// withClient calls f with a new client, to force a new TLS handshake. During the handshake, the
// cluster's new CA certificates are added to the user's connection profile.
func (r *keyRotation) withClient(ctx context.Context, f func(context.Context, *client.Client) error) error {
	c, err := client.New(r.cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	return f(ctx, c)
}

func (r *keyRotation) confirm(ctx context.Context, c *client.Client) error {
	members, err := c.ClusterMembers(ctx)
	if err != nil {
		return err
	}
	var names []string
	for _, m := range members {
		if !slices.Contains(r.request.Skip, m.Name) && !slices.Contains(r.request.Skip, m.ID.String()) {
			names = append(names, output.OrDash(m.Name))
		}
	}
	slices.Sort(names)
	text := "These members receive the new keys: "
	if r.request.Finish {
		text = "These members give up the old keys: "
	}
	text += cmdutil.NameList(names) + "."
	if r.request.Now || r.request.Finish {
		text += " Clients that trust only the old authority then cannot connect."
	}
	return r.env.Confirm(ctx, text)
}

// step sends the rotation request until the cluster has completed one more step of the key
// rotation, or the time limit has passed.
func (r *keyRotation) step(ctx context.Context) (result kv.KeyRotationResult, err error) {
	// One request waits for all members. If they are far apart, each attempt would time out.
	r.cfg.Timeout = max(r.cfg.Timeout, r.wait)
	started, announced := time.Now(), false
	for {
		err = r.withClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
			result, err = c.RotateKeys(ctx, r.request)
			return err
		})
		switch {
		case err == nil && result.Step != kv.KeysAwaited:
			return result, nil
		case err == nil:
			err = kv.WithNextStep(kv.Errorf(kv.Unavailable, "the replacement cannot continue: %s", strings.Join(result.Reasons, "; ")),
				"start or repair these members, and repeat the command; to continue without them, add --skip "+
					quote.Shell(strings.Join(result.Members, ",")))
		case errors.Is(err, kv.ErrInvalidAuthToken) && r.authorities != "":
			return result, usererr.WithHint(err, "The token was that of a machine. Repeat the command with sudo on a member.")
		case !retry.Temporary(err):
			return result, err
		}
		if time.Since(started) >= r.wait {
			return result, err
		}
		if !announced && time.Since(started) > rotationPatience && len(result.Members) > 0 {
			announced = true
			fmt.Fprintln(r.env.Err, "Waiting for "+cmdutil.NameList(result.Members))
		}
		if !retry.Sleep(ctx, rotationPoll) {
			return result, usererr.WithHint(ctx.Err(), "Repeat the command to continue.")
		}
	}
}

// rotationSummary is the result of 'concord cluster rotate-keys'.
type rotationSummary struct {
	wire.KeyRotationResult
	Skipped []string `json:"skipped,omitempty"`
	// Created lists the tokens that were created by former members and are still valid, by member
	// name.
	Created map[string][]string `json:"tokens_of_removed_machines,omitempty"`
	Unknown []string            `json:"tokens_of_unknown_creators,omitempty"`
	Root    []string            `json:"other_root_tokens,omitempty"`
	Users   []string            `json:"users,omitempty"`
	Rules   []string            `json:"issuer_rules,omitempty"`
}

func (r *keyRotation) report(ctx context.Context, result *kv.KeyRotationResult) error {
	summary := rotationSummary{KeyRotationResult: wire.KeyRotationResult(*result), Skipped: r.request.Skip}
	summary.Revoked = r.revoked
	certificate := path.Join(result.Dir, "ca.pem")
	lines := []string{
		"The transition period has started. A profile adopts the new authority when a concord command uses it.",
		"Run such a command also with the profiles of Python and TypeScript programs.",
		"Give all other clients " + certificate + ", which contains both authorities.",
		"Then run 'concord cluster rotate-keys --finish'.",
	}
	var listErr error
	if result.Step == kv.KeysChecked {
		lines = []string{
			"The keys are replaced. Save a copy of " + result.Dir + " from a member.",
			"Clients need " + certificate + "; for a profile, run 'concord login --refresh --tls-ca ca.pem'.",
		}
		listErr = r.withClient(ctx, func(ctx context.Context, c *client.Client) error {
			tokens, _, err := c.AccessTokens(ctx)
			lines = append(lines, summary.listTokens(tokens)...)
			if err == nil {
				summary.Users, _, err = c.Users(ctx)
			}
			if len(summary.Users) > 0 {
				lines = append(lines, "These users still exist; check their roles and passwords: "+strings.Join(summary.Users, ", "))
			}
			trusted, unlisted := c.Issuers(ctx)
			lines = append(lines, summary.listRules(trusted.Rules)...)
			err = cmp.Or(err, unlisted)
			if r.request.Now {
				lines = append(lines, "Concord cannot replace the credentials of a backup destination, or the key of a public certificate.")
			}
			return err
		})
	}
	skipped := "Locked out: "
	if !r.request.Now {
		skipped = "Skipped: "
	}
	if r.request.Finish {
		lines = append(lines, "A machine that was removed or skipped after step 1 has the new keys. Only --now locks it out.")
	}
	if len(summary.Skipped) > 0 {
		lines = append(lines, skipped+strings.Join(summary.Skipped, ", ")+
			". To bring a member back, stop it, and run 'concord join' on its machine with a token of 'concord cluster invite'.")
	}
	for i := range lines {
		lines[i] = output.ReplaceUnprintable(lines[i])
	}
	if err := r.env.PrintValue(summary, strings.Join(lines, "\n")); err != nil || listErr == nil {
		return err
	}
	return usererr.WithHint(fmt.Errorf("list the remaining tokens: %w", listErr), "'concord token ls' shows their creators.")
}

func (s *rotationSummary) listRules(rules []client.IssuerRule) []string {
	for _, r := range rules {
		s.Rules = append(s.Rules, r.Name)
	}
	if s.Rules == nil {
		return nil
	}
	return []string{"These rules and their logins remain; check 'concord issuer ls -o json' and 'concord issuer rule ls': " +
		strings.Join(s.Rules, ", ")}
}

// listTokens lists the access tokens that the operator should review after a rotation of the
// cluster's secrets. The rotation does not revoke these tokens, so an attacker may still hold them.
// listTokens saves their names in s, and returns the lines to print.
func (s *rotationSummary) listTokens(tokens []kv.AccessToken) (lines []string) {
	s.Created = map[string][]string{}
	var machines []string
	for i := range tokens {
		switch t, name := &tokens[i], cmdutil.TokenNames(tokens[i:i+1]); {
		case t.MachineName() != "":
		case t.Origin != "" && !slices.Contains(s.Members, t.Origin):
			machines, s.Created[t.Origin] = append(machines, t.Origin), append(s.Created[t.Origin], name...)
		case hasUnknownCreator(t):
			s.Unknown = append(s.Unknown, name...)
		case slices.Contains(t.Roles, kv.RootName):
			s.Root = append(s.Root, name...)
		}
	}
	slices.Sort(machines)
	for _, machine := range slices.Compact(machines) {
		lines = append(lines, "Still valid, and created by the former member "+machine+": "+strings.Join(s.Created[machine], ", "))
	}
	if s.Unknown != nil {
		lines = append(lines, "Still valid, and the creator is unknown: "+strings.Join(s.Unknown, ", "))
	}
	if s.Root != nil {
		lines = append(lines, "Still valid, with the role root: "+strings.Join(s.Root, ", "))
	}
	if lines != nil {
		lines = append(lines, "Revoke each token that a thief can know, with 'concord token revoke NAME'.")
	}
	return lines
}
