package machine

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/kv"
)

// NewJoinCommand returns the command 'concord join'.
func NewJoinCommand(std cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use: "join TOKEN", Short: "Make this machine a member of a cluster", Args: cobra.ExactArgs(1),
		Long: "Make this machine a member of the cluster that has created TOKEN, with 'concord init --start'\n" +
			"or 'concord cluster invite'. Use - to read the token from standard input.\n\n" +
			"The command verifies the cluster, receives its keys, edits /etc/concord/concord.yaml, saves\n" +
			"a profile for root, and starts the service. With --dir, all files are in that directory,\n" +
			"and the member runs in the foreground.\n\n" +
			"The command can be repeated, also after the token has expired. It then starts the member,\n" +
			"and saves new values of --peer-addr, --client-addr, --host, --zone and --never-vote. With\n" +
			"a new token, a machine that is stopped or was removed also receives the current keys and a\n" +
			"new root token.",
		Example:     "  sudo concord join " + invitation.JoinPrefix + "…\n  concord join --dir member - < token",
		Annotations: cmdutil.Properties(cmdutil.MayRunMember, cmdutil.SingleValue("data-dir", "dir")),
	}
	f := cmd.Flags()
	dir := f.String("dir", "", "directory for settings, keys, data and profile; the member then runs in the foreground")
	f.String("name", "", "name of this member (default: the host name)")
	f.StringSlice("host", nil, "additional host name or IP address for the certificate of this member; can be repeated")
	f.String("client-addr", defaultClientAddr, "address on which the member listens for clients")
	f.String("peer-addr", daemon.DefaultPeerAddr, "address on which the member listens for other members")
	f.String("data-dir", "", "data directory (default: below /var/lib/concord, or in --dir)")
	f.String("zone", "", zoneUsage)
	f.Bool("never-vote", false, "remain a learner, for example in a distant region")
	flagvalue.WritesPath(f, "dir", "data-dir")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		text := args[0]
		if text == "-" {
			if text, err = std.ReadSecret("Join token"); err != nil {
				return err
			}
		}
		token, err := invitation.ParseToken(strings.TrimSpace(text))
		if err != nil {
			return err
		}
		m, err := newMachine(std, f, *dir, "concord join --dir DIR TOKEN")
		if err != nil {
			return err
		}
		return m.join(cmd.Context(), &token)
	}
	return cmd
}

func (m *machine) join(ctx context.Context, token *invitation.Token) error {
	state, err := m.prepare(ctx, request{token: token})
	if err != nil {
		return err
	}
	return m.start(ctx, state, func(_ context.Context, member *started) error {
		text := fmt.Sprintf("%s joined %s", member.self.Name, state.Cluster)
		switch health := member.status.Health; {
		case m.unchanged:
			text = fmt.Sprintf("%s has already joined %s, and nothing was changed: %s.", member.self.Name, state.Cluster, health.Summary)
		case !member.self.Learner:
			text += ": " + health.Summary + "."
		case member.self.NeverVote:
			text += " as a member that never votes: " + health.Summary + "."
		case health.Voters == 1 && len(member.status.Members) == 2:
			text += ". It gets a vote when a third member joins."
		default:
			text += " as a learner: " + health.Summary + ". 'concord cluster autopilot' shows when it gets a vote."
		}
		_, err := fmt.Fprintln(m.std.Out, text)
		return err
	})
}

// receiveKeys exchanges the join token for the cluster's keys, and saves the keys in the machine's
// setup state.
func (m *machine) receiveKeys(ctx context.Context, token *invitation.Token) (*setup.State, error) {
	if hasKeys, err := m.HasKeys(); err != nil {
		return nil, err
	} else if hasKeys {
		return nil, setup.Occupied(m.KeysDir() + " contains the keys of a cluster")
	}
	p, err := m.plan(ctx)
	if err != nil {
		return nil, err
	}
	defer p.close()
	r, pending, err := m.redeem(ctx, p, token)
	if kv.CodeOf(err) == kv.Unauthenticated { // the usual hint for this code is about credentials
		return nil, usererr.WithHint(err, "Run 'concord cluster invite' on a member for a new token.")
	}
	if err != nil {
		return nil, err
	}
	for _, name := range daemon.SharedSettings {
		if value := r.Settings[name]; value != "" {
			pending.Settings = pending.Settings.Set(name, value)
		}
	}
	state := &setup.State{Cluster: r.Name, ClusterID: token.Cluster.String()}
	return state, m.saveKeys(state, pending, token)
}

// renewKeys uses a new join token to fetch the cluster's current cryptographic keys and a root
// token. It is for a machine that has already joined.
func (m *machine) renewKeys(ctx context.Context, state *setup.State, token *invitation.Token) error {
	p, saved := &plan{Settings: m.settings}, m.settings.File
	p.DataDir = saved["data-dir"]
	defer p.close()
	if l, err := listen("--peer-addr", p.Peers.Addr); err == nil { // fails if the running service already listens on the port
		p.listeners = append(p.listeners, l)
	}
	_, pending, err := m.redeem(ctx, p, token)
	if err := m.checkNoCopy(state, err); err != nil {
		return err
	}
	if kv.CodeOf(err) == kv.Exists && m.Service {
		err = fmt.Errorf("%w; if that is the member of this machine, run 'systemctl stop concord' first", err)
		if m.rejectsProfile(ctx, state) { // waiting for the running member would not help
			return usererr.WithHint(err, "This machine needs a new root token. Stop its member, and repeat the command.")
		}
	}
	// If no new cluster secret and certificate authority were received, keep the old ones. This
	// member must be able to start even if all other members are down.
	if err != nil {
		if ctx.Err() == nil {
			fmt.Fprintf(m.std.Err, "Note: this machine keeps its previous keys and its profile, because it has received no new ones: %s\n",
				output.ReplaceUnprintable(err.Error()))
		}
		return ctx.Err()
	}
	// Update only the setting "join", so that the operator's edits to other settings survive.
	pending.Settings = slices.DeleteFunc(pending.Settings, func(s setup.Setting) bool { return s.Name != "join" })
	// Copy these saved settings to pending.Settings. If 'concord join' is interrupted, checkFlags
	// needs them in the next run.
	for _, name := range []string{"cluster", "name", "data-dir"} {
		if saved[name] != "" {
			pending.Settings = pending.Settings.Set(name, saved[name])
		}
	}
	return m.saveKeys(state, pending, token)
}

// rejectsProfile reports whether the member of this machine runs, and rejects the machine's token.
func (m *machine) rejectsProfile(ctx context.Context, state *setup.State) bool {
	c, err := m.connect(state, &m.settings)
	if err != nil {
		return false
	}
	defer c.Close()
	_, err = c.ClusterStatus(ctx)
	return kv.CodeOf(err) == kv.Unauthenticated
}

// redeem spends one use of the join token to join the cluster. It returns the cluster's response,
// and the data to save on this machine.
func (m *machine) redeem(ctx context.Context, p *plan, token *invitation.Token) (*setup.Joined, *setup.Pending, error) {
	rootToken := kv.NewSecretToken()
	joiner := setup.Joiner{
		Name: p.Name, RootToken: rootToken, Listeners: p.listeners,
		PeerAddrs: func(seed string) []string { return p.JoinedPeerAddrs([]string{seed}) },
	}
	r, err := joiner.Join(ctx, token)
	if err != nil {
		return nil, nil, err
	}
	m.noteOtherAddress(r)
	p.Cluster.Name = r.Name
	keys := setup.Keys{Secrets: r.Secrets, Authorities: r.Authorities, AuthorityKey: r.AuthorityKey}
	return r, m.pending(p, keys, rootToken, r), nil
}

// saveKeys validates the cluster secret and the certificate authority that this machine has
// received for its join token. It then saves them in the setup state.
func (m *machine) saveKeys(state *setup.State, pending *setup.Pending, token *invitation.Token) error {
	state.Pending, state.JoinToken = pending, tokenDigest(token)
	err := cmp.Or(pending.Keys.Check(), profile.CheckName(state.Cluster)) // the name becomes a part of paths
	if err == nil {
		err = m.SaveState(state)
	}
	if err != nil {
		return usererr.WithHint(fmt.Errorf("save the keys of the cluster: %w", err),
			"One use of the token is consumed. Remove the cause, and run 'concord cluster invite' on a member for a new token.")
	}
	return nil
}

func tokenDigest(token *invitation.Token) string {
	sum := sha256.Sum256([]byte(token.Encode()))
	return hex.EncodeToString(sum[:8])
}

// noteOtherAddress prints a note if this machine could reach a member only at an address that the
// member does not advertise to clients.
func (m *machine) noteOtherAddress(r *setup.Joined) {
	for _, other := range r.Members {
		if slices.Contains(otherEndpoints(other.ClientAddrs, other.PeerAddrs), r.Endpoint) {
			fmt.Fprintf(m.std.Err, "Note: %s advertises the client address %s, which this machine cannot reach. If clients cannot reach it "+
				"either, repeat the command on %[1]s with --client-addr %[3]s\n",
				output.ReplaceUnprintable(other.Name), strings.Join(other.ClientAddrs, ", "), r.Endpoint)
		}
	}
}
