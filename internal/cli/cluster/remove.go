package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

func newClusterRemoveCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "remove MEMBER", Short: "Remove a member permanently",
		Long: "Remove a member permanently. MEMBER is its name or ID, and the ID is never used again. A\n" +
			"leader transfers the leadership first.\n\n" +
			"For a machine of 'concord init --start' or 'concord join', the command also revokes its root\n" +
			"tokens and the unused join tokens that it has created, if the caller has the role root. It\n" +
			"never revokes the last root credential. It prints the access that the machine still has.\n" +
			"If MEMBER is the name of a machine that was already removed, the command revokes the tokens\n" +
			"that remain, unless they may belong to a renamed member, and exits with 3.\n\n" +
			"The request is rejected if the remaining members would have no quorum. No flag\n" +
			"overrides this check. If the quorum is already lost, see 'concord cluster recover'.",
		Example:     "  concord cluster remove n3\n  concord cluster remove 8e9e05c52164694d",
		Args:        cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	env.AddYesFlag(cmd.Flags())
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error { return runRemove(ctx, env, args[0]) })
}

// removal is the result of 'concord cluster remove'.
type removal struct {
	wire.MemberChange
	Revoked []string `json:"revoked_tokens,omitempty"`
	// Notes describes the access to the cluster that the removed machine still has.
	Notes []string `json:"notes,omitempty"`
}

func runRemove(ctx context.Context, env *cmdutil.Env, member string) error {
	cfg, err := env.ClientConfig()
	if err != nil {
		return err
	}
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	// Fetch the member list and the [wire.Identity] now. After the removal, the client may have no
	// endpoint left to ask.
	members, err := c.ClusterMembers(ctx)
	if err != nil && kv.CodeOf(err) != kv.Unavailable { // without a quorum, the removal below fails with its own explanation
		return err
	}
	var id wire.Identity
	if err == nil {
		id, _ = cmdutil.Identity(ctx, c) // after an error, no tokens are revoked
	}
	if id.Authorities != "" {
		if err := confirmRevocation(ctx, env, c, members, member); err != nil {
			return err
		}
	}
	m, err := c.ClusterRemove(ctx, member)
	if errors.Is(err, kv.ErrMemberNotFound) && id.Authorities != "" {
		return completeRemoval(ctx, env, c, cfg, members, member, err)
	}
	if err != nil {
		return err
	}
	result := removal{MemberChange: wire.MemberChange{Member: wire.FromMember(&m)}}
	if id.Authorities != "" && m.Name != "" {
		others := slices.DeleteFunc(members, func(o kv.Member) bool { return o.ID == m.ID })
		cfg.Endpoints = slices.Concat(cmdutil.Interleave(others, func(o kv.Member) []string { return o.ClientAddrs }), cfg.Endpoints)
		cfg.LoadEndpoints = nil // the profile may list only the removed member
		result.lockOut(ctx, cfg, m.Name, others)
	}
	text := memberLabel(&m) + " removed"
	if len(result.Revoked) > 0 {
		text += "\nRevoked its tokens: " + cmdutil.NameList(result.Revoked)
	}
	if err := env.PrintValue(result, text); err != nil || env.Format == "json" {
		return err
	}
	result.printNotes(env.Err)
	return nil
}

// completeRemoval revokes the tokens of a machine that is no member any more. They remain after an
// interrupted removal, and after a removal by the autopilot. It still returns notFound, because
// scripts rely on that exit code.
func completeRemoval(
	ctx context.Context, env *cmdutil.Env, c *client.Client, cfg client.Config, members []kv.Member, name string, notFound error,
) error {
	all, _, _ := c.AccessTokens(ctx) // a caller that may not list the tokens does not revoke any
	tokens := cmdutil.CredentialsOf(name, all)
	if len(tokens) == 0 {
		return usererr.WithHint(notFound, "If this machine was a member, it can still have credentials. "+lockOutAdvice(name))
	}
	// Tokens keep the former name of a renamed machine, which then has none under its own.
	for _, m := range members {
		hasStarted := m.Version != "" || len(m.ClientAddrs) > 0 // 'cluster add' can set the name
		if hasStarted && len(cmdutil.CredentialsOf(m.Name, all)) == 0 {
			return usererr.WithHint(notFound, fmt.Sprintf("The tokens %s remain, because %s may use them under a new name. "+
				"If no member does, run: %s", cmdutil.NameList(cmdutil.TokenNames(tokens)), quote.OneLine(memberLabel(&m)),
				env.CommandLine("token", "revoke", "--machine", name)))
		}
	}
	if err := env.Confirm(ctx, name+" is no member; revoke its tokens: "+cmdutil.NameList(cmdutil.TokenNames(tokens))); err != nil {
		return err
	}
	var result removal
	result.lockOut(ctx, cfg, name, nil)
	if len(result.Revoked) > 0 {
		fmt.Fprintln(env.Err, "Revoked its tokens:", cmdutil.NameList(result.Revoked))
	}
	result.printNotes(env.Err)
	return notFound
}

func (r *removal) printNotes(w io.Writer) {
	for _, note := range r.Notes {
		fmt.Fprintln(w, output.ReplaceUnprintable(note))
	}
}

// confirmRevocation prints the tokens that the removal of a member revokes, and asks the user for
// confirmation. The parameter member is a name or an ID.
func confirmRevocation(ctx context.Context, env *cmdutil.Env, c *client.Client, members []kv.Member, member string) error {
	at := slices.IndexFunc(members, func(m kv.Member) bool { return m.Name == member || m.ID.String() == member })
	if at < 0 {
		return nil
	}
	m := members[at]
	hasNamesake := slices.ContainsFunc(members, func(o kv.Member) bool { return o.Name == m.Name && o.ID != m.ID })
	all, _, _ := c.AccessTokens(ctx) // a caller that may not list the tokens does not revoke any
	tokens := cmdutil.CredentialsOf(m.Name, all)
	if hasNamesake || len(tokens) == 0 {
		return nil
	}
	return env.Confirm(ctx, "remove "+m.Name+", and revoke its tokens: "+cmdutil.NameList(cmdutil.TokenNames(tokens)))
}

func (r *removal) note(format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}

// lockOut revokes the tokens of a removed machine. It warns the operator that the machine still has
// the data and the secrets of the cluster.
func (r *removal) lockOut(ctx context.Context, cfg client.Config, machine string, members []kv.Member) {
	if err := r.revoke(ctx, cfg, machine, members); err != nil {
		r.note("Tokens of %s may still be valid: %v. Run 'concord token revoke --machine %s' with the role root.",
			machine, err, quote.Shell(machine))
	}
	r.note("%s still has the data, the cluster secret and the key of the authority, and can join again. %s", machine, lockOutAdvice(machine))
}

func lockOutAdvice(machine string) string {
	return "To lock it out, run 'concord auth offboard " + quote.Shell("machine:"+machine) + " --keep-before TIME' " +
		"with a time at which it was still safe, and 'concord cluster rotate-keys --now'."
}

func (r *removal) revoke(ctx context.Context, cfg client.Config, machine string, members []kv.Member) error {
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	var all []kv.AccessToken
	for attempt := 1; ; attempt++ { // the removed member can receive the request while it stops
		if all, _, err = c.AccessTokens(ctx); !retry.Temporary(err) || attempt == 3 {
			break
		}
	}
	if err != nil {
		return err
	}
	if len(all) == 1 && !slices.Contains(all[0].Roles, kv.RootName) && !slices.Contains(all[0].Roles, kv.AuthAdminRole) {
		return kv.ErrPermissionDenied // the caller has received only its own token
	}
	credentials := cmdutil.CredentialsOf(machine, all)
	if slices.ContainsFunc(members, func(m kv.Member) bool { return m.Name == machine }) && len(credentials) > 0 {
		r.note("Another member has the name %s, so these tokens remain: %s. 'concord token ls' shows their age.",
			machine, cmdutil.NameList(cmdutil.TokenNames(credentials)))
		return nil
	}
	revoked, remaining, err := cmdutil.RevokeTokens(ctx, c, credentials, cfg.Token)
	r.Revoked = cmdutil.TokenNames(revoked)
	if errors.Is(err, kv.ErrLastRoot) {
		err = nil
		r.note("The token %s remains, because it is the last root credential. Create another root token, and then revoke it.",
			cmdutil.NameList(cmdutil.TokenNames(remaining)))
	}
	r.describeRemaining(machine, len(credentials) > 0, cmdutil.FilterTokens(all, func(t *kv.AccessToken) bool {
		return !slices.ContainsFunc(credentials, func(o kv.AccessToken) bool { return o.ID == t.ID })
	}))
	return err
}

// describeRemaining warns about access tokens that are still valid and that the removed host may
// know.
func (r *removal) describeRemaining(machine string, found bool, tokens []kv.AccessToken) {
	names := func(keep func(*kv.AccessToken) bool) string {
		return cmdutil.NameList(cmdutil.TokenNames(cmdutil.FilterTokens(tokens, keep)))
	}
	if list := names(func(t *kv.AccessToken) bool { return t.Origin == machine && t.Machine == "" }); list != "" {
		r.note("Tokens that %s has created remain valid: %s", machine, list)
	}
	// If no root token names the removed machine, ask the user whether it was the cluster's first
	// machine. The root token of the first machine records no machine name.
	if !found && names((*kv.AccessToken).OfFirstMachine) != "" {
		r.note("The token root does not record its machine. If %s was the first machine, run 'concord token revoke root'.", machine)
	}
	if list := names(hasUnknownCreator); list != "" {
		r.note("These tokens remain valid, and do not record whether %s has created them: %s", machine, list)
	}
}

// hasUnknownCreator reports whether the token grants access, but cannot be traced to the host that
// created it.
func hasUnknownCreator(t *kv.AccessToken) bool {
	hasRights := len(t.Roles)+len(t.Permissions) > 0
	// It is unknown which host has created the token if either:
	//   - the token records no creator, because it predates feature level 3, or
	//   - it records only the creator "root", which could be on any host.
	unknown := t.Creator == "" || t.Origin == "" && t.Creator == kv.TokenUser(kv.TokenID{}, kv.RootName)
	return hasRights && unknown && t.MachineName() == "" && !t.OfFirstMachine()
}
