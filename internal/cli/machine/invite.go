package machine

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

const (
	defaultInviteTTL = time.Hour
	maxInviteTTL     = 365 * 24 * time.Hour
)

// NewInviteCommand returns the command 'concord cluster invite'.
func NewInviteCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "invite", Short: "Create a token with which machines join the cluster", Args: cobra.NoArgs,
		Long: "Create a token for 'concord join'. The token is written to standard output, and instructions\n" +
			"to standard error. The command requires the role root.\n\n" +
			"A machine with the token receives all keys of the cluster. 'concord token ls' shows one\n" +
			"entry for each remaining use, and 'concord token revoke -' with the token revokes all of them.",
		Example:     "  concord cluster invite\n  concord cluster invite --machines 2 --ttl 10m | ssh n2 sudo concord join -",
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	machines := cmd.Flags().Int("machines", 1, "number of machines that can join with the token")
	ttl := new(time.Duration)
	cmd.Flags().Var(duration.Flag(ttl, defaultInviteTTL), "ttl", "time until the token expires")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, _ []string) error {
		if *machines < 1 || *machines > invitation.MaxUses {
			return usererr.Usagef("invalid value %d for --machines: must be 1 to %d", *machines, invitation.MaxUses)
		}
		if *ttl < time.Second || *ttl > maxInviteTTL {
			return usererr.Usagef("invalid value %v for --ttl: must be 1s to 8760h", *ttl)
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			token, err := invite(ctx, c, *machines, *ttl)
			if err != nil {
				return err
			}
			if env.Format != "json" {
				fmt.Fprintf(env.Err, "Run 'sudo concord join TOKEN' on %s within %s, with this token:\n",
					machinesText(*machines, ""), kv.FormatDuration(*ttl))
			}
			text, expires := token.Encode(), token.Expires.UTC().Truncate(time.Second)
			return env.PrintValue(map[string]any{"token": text, "machines": token.Uses, "expires": expires}, text)
		})
	})
}

func machinesText(n int, adjective string) string {
	if n == 1 {
		return "1 " + adjective + "machine"
	}
	return fmt.Sprintf("%d %smachines", n, adjective)
}

// invite creates a join token that can be used the given number of times. The token is generated
// locally. The cluster stores only hashes of it, one per use.
func invite(ctx context.Context, c *client.Client, uses int, ttl time.Duration) (token invitation.Token, err error) {
	id, err := cmdutil.Identity(ctx, c)
	if err != nil {
		return token, err
	}
	if id.NoJoin != "" {
		return token, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the member accepts no join tokens: %s", id.NoJoin),
			"to add a member, copy the settings, the secret and the certificates of a member to the machine, and start it with --join; "+
				"its certificate must contain its name. To convert a cluster, see 'concord manual reference/credentials'")
	}
	target, members, err := cmdutil.Target(ctx, c, &id)
	if err != nil {
		return token, err
	}
	others := cmdutil.Interleave(members, func(m kv.Member) []string { return otherEndpoints(m.ClientAddrs, m.PeerAddrs) })
	target.Endpoints = append(target.Endpoints, others...)
	peers := cmdutil.Interleave(members, func(m kv.Member) []string { return m.PeerAddrs })
	token = invitation.NewToken(target, peers, time.UnixMilli(id.Time).Add(ttl), uses)
	if token, err = invitation.ParseToken(token.Encode()); err != nil {
		return token, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the members have published no usable addresses"),
			"'concord cluster members' shows the addresses; try again when all members have started")
	}
	entries := token.Entries()
	for i, entry := range entries {
		name := fmt.Sprintf("%s%.8s-%d", kv.JoinTokenPrefix, entries[0], i+1)
		use := kv.NewAccessToken{ID: entry, Name: name, Roles: []string{kv.RootName}, TTL: ttl + time.Second}
		if _, _, err := c.CreateToken(ctx, use); err != nil {
			return token, err // nobody knows the token, and its entries expire
		}
	}
	return token, nil
}

// otherEndpoints returns additional client addresses of a member. It combines the host of each peer
// address with the client port. A joining machine needs these addresses if it can reach only the
// peer network.
func otherEndpoints(clientAddrs, peerAddrs []string) (others []string) {
	for _, peer := range peerAddrs {
		if host, _, err := net.SplitHostPort(peer); err == nil && !daemon.IsLoopback(host) && len(clientAddrs) > 0 {
			others = append(others, net.JoinHostPort(host, portOf(clientAddrs[0])))
		}
	}
	return slices.DeleteFunc(others, func(addr string) bool { return slices.Contains(clientAddrs, addr) })
}
