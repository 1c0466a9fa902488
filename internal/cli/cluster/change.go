package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// memberChange is a client method that changes one member, which is identified by its name or ID.
type memberChange func(c *client.Client, ctx context.Context, member string) (kv.Member, error)

// changeMember calls change and prints the member. done is the format string of the success
// message; its argument is the name of the member.
func changeMember(ctx context.Context, env *cmdutil.Env, change memberChange, member, done string) error {
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		m, err := change(c, ctx, member)
		if err != nil {
			return err
		}
		return env.PrintValue(wire.MemberChange{Member: wire.FromMember(&m)}, fmt.Sprintf(done, memberLabel(&m)))
	})
}

func memberLabel(m *kv.Member) string {
	if m.Name == "" {
		return m.ID.String()
	}
	return m.Name + " (" + m.ID.String() + ")"
}

func newClusterAddCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var name string
	cmd := &cobra.Command{
		Use: "add PEER-ADDRESS...", Short: "Add a member before it is started",
		Long: "Add a member by the addresses at which the other members will connect to it. It is a\n" +
			"learner until it runs and has caught up with the leader. Then the autopilot or 'concord\n" +
			"cluster promote' makes it a voter.\n\n" +
			"This command is not required for a member that is started with --cluster, or with\n" +
			"--peers and --rejoin.",
		Example:     "  concord cluster add 10.0.0.4:2380 --name n4",
		Args:        cobra.MinimumNArgs(1),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}
	cmd.Flags().StringVar(&name, "name", "", "name of the member, if it is known")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		add := func(c *client.Client, ctx context.Context, name string) (kv.Member, error) {
			return c.ClusterAdd(ctx, name, args)
		}
		return changeMember(ctx, env, add, name,
			"%s added; start it at "+strings.ReplaceAll(strings.Join(args, ", "), "%", "%%"))
	})
}

func newClusterPromoteCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "promote MEMBER", Short: "Make a learner a voter",
		Long: "Make a learner a voter. MEMBER is its name or ID. The request is rejected until the\n" +
			"learner has caught up with the leader. If the cluster then has more voters than 'concord\n" +
			"cluster autopilot' maintains, the autopilot demotes another voter.",
		Example:     "  concord cluster promote n4",
		Args:        cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return changeMember(ctx, env, (*client.Client).ClusterPromote, args[0], "%s is a voter")
	})
}

func newClusterDemoteCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "demote MEMBER", Short: "Take the vote of a member",
		Long: "Make a member a learner until you run 'concord cluster promote'. MEMBER is its name or ID.\n" +
			"A leader transfers the leadership first. The autopilot gives the vote to another learner.\n" +
			"Without one, the cluster has fewer voters, and can survive fewer failures.\n\n" +
			"The request is rejected if the remaining voters would have no quorum.",
		Example:     "  concord cluster demote n3",
		Args:        cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return changeMember(ctx, env, (*client.Client).ClusterDemote, args[0], "%s is a learner")
	})
}

func newClusterMoveLeaderCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "move-leader [MEMBER]", Short: "Transfer the leadership to another voter",
		Long: "Transfer the leadership to MEMBER, a name or ID. Without MEMBER the new leader is a near\n" +
			"voter that is up to date. If the autopilot has a leader zone, the leadership returns to it.",
		Example: "  concord cluster move-leader\n  concord cluster move-leader n2",
		Args:    cobra.MaximumNArgs(1),
	}, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if err := cmdutil.CheckNotEmpty("MEMBER", args); err != nil {
			return err
		}
		return changeMember(ctx, env, (*client.Client).ClusterMoveLeader, strings.Join(args, ""), "%s is the leader")
	})
}

func newClusterLeaveCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "leave [MEMBER]", Short: "Remove the member at --endpoints from its cluster and stop it",
		Long: "Remove the member at --endpoints from its cluster and stop it. The member transfers the\n" +
			"leadership if necessary, is removed, and its process ends with exit code 0. Its data\n" +
			"directory cannot be used again: the member can only join as a new member. The request is\n" +
			"rejected if the remaining members would have no quorum.\n\n" +
			"MEMBER is optional. If it is not the name or ID of the member at --endpoints, the request\n" +
			"is rejected. With a profile and without --endpoints, MEMBER selects the member.",
		Example:     "  concord cluster leave n3 --endpoints 10.0.0.3:2379",
		Args:        cobra.MaximumNArgs(1),
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if p, _ := env.Profile(); p != nil && !env.HasEndpointsFlag() && (len(p.Endpoints) > 1 || len(args) > 0) {
			return leaveWithProfile(ctx, env, strings.Join(args, ""))
		}
		if strings.Contains(env.Endpoints, ",") {
			return usererr.Usagef("invalid value %q for --endpoints: 'concord cluster leave' requires the address of one member", env.Endpoints)
		}
		if err := cmdutil.CheckNotEmpty("MEMBER", args); err != nil {
			return err
		}
		return changeMember(ctx, env, (*client.Client).ClusterLeave, strings.Join(args, ""), "%s has left the cluster")
	})
}

// leaveWithProfile implements 'concord cluster leave' with a profile. A profile contains the
// addresses of all members, so the function looks up the given member by name or ID, and sends the
// request only to that member.
func leaveWithProfile(ctx context.Context, env *cmdutil.Env, member string) error {
	if member == "" {
		return usererr.Usage(errors.New("missing argument MEMBER: the profile contains several members"),
			"Run 'concord cluster leave NAME'. 'concord cluster members' lists the names.")
	}
	members, err := cmdutil.Call(ctx, env, (*client.Client).ClusterMembers)
	if err != nil {
		return err
	}
	members = slices.DeleteFunc(members, func(m kv.Member) bool {
		return m.Name != member && m.ID.String() != member || len(m.ClientAddrs) == 0
	})
	if len(members) != 1 {
		return kv.WithNextStep(kv.Errorf(kv.NotFound, "%d members have the name or ID %s and a client address", len(members), member),
			"'concord cluster members' lists the members")
	}
	single := env.ForEndpoint(strings.Join(members[0].ClientAddrs, ","))
	return changeMember(ctx, single, (*client.Client).ClusterLeave, member, "%s has left the cluster")
}
