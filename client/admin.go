package client

import (
	"context"
	"log/slog"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// The methods in this file need a Concord server. With etcd, their errors have the code
// [kv.Unsupported].

var _ kv.ReadSettings = (*Client)(nil)

// ClusterMembers returns the members, sorted by ID. It is a linearizable read. Unlike
// [Client.Members], it returns the addresses exactly as the members have stored them.
func (c *Client) ClusterMembers(ctx context.Context) (all []kv.Member, err error) {
	list, err := send(ctx, c, &wire.GetMembers, wire.None{})
	for i := range list.Members {
		all = append(all, wire.ToMember(&list.Members[i]))
	}
	return all, err
}

// ClusterAdd adds a learner that has not started yet, and returns it with its ID. name can be
// empty. Each peer address has the form host:port. [Client.AddMember] uses etcd's API instead.
func (c *Client) ClusterAdd(ctx context.Context, name string, peerAddrs []string) (kv.Member, error) {
	return changedMember(send(ctx, c, &wire.AddMember, wire.NewMember{Name: name, PeerAddrs: peerAddrs}))
}

// ClusterPromote makes a learner a voter, and returns it. member is its name or its hexadecimal ID.
// [Client.PromoteMember] uses etcd's API instead.
func (c *Client) ClusterPromote(ctx context.Context, member string) (kv.Member, error) {
	return changedMember(send(ctx, c, &wire.PromoteMember, wire.MemberRef{Member: member}))
}

// ClusterDemote turns a voter into a learner, and returns it. Pass the member's name or hexadecimal
// ID. The learner is not promoted automatically; use [Client.ClusterPromote].
func (c *Client) ClusterDemote(ctx context.Context, member string) (kv.Member, error) {
	return changedMember(send(ctx, c, &wire.DemoteMember, wire.MemberRef{Member: member}))
}

// ClusterRemove removes a member from the cluster, and returns it. The argument member is its name
// or its hexadecimal ID. A leader first transfers its leadership. The request is rejected if too
// few voters would be available for a quorum after the removal. Prefer this method to
// [Client.RemoveMember], which uses etcd's API, unless the server can be etcd.
func (c *Client) ClusterRemove(ctx context.Context, member string) (kv.Member, error) {
	return changedMember(send(ctx, c, &wire.RemoveMember, wire.MemberRef{Member: member}))
}

// ClusterMoveLeader transfers the leadership to a voter, and returns the new leader. Pass the
// voter's name or hexadecimal ID, or "" to let the leader choose. Unlike [Client.MoveLeader], it
// works at every endpoint.
func (c *Client) ClusterMoveLeader(ctx context.Context, member string) (kv.Member, error) {
	return changedMember(send(ctx, c, &wire.MoveLeader, wire.MemberRef{Member: member}))
}

// ClusterLeave makes the contacted member leave its cluster and stop. It returns the removed
// member. Use a client with only one endpoint. The parameter "member" is an optional safety check:
// if set, it must be that member's name or hexadecimal ID.
func (c *Client) ClusterLeave(ctx context.Context, member string) (kv.Member, error) {
	return changedMember(send(ctx, c, &wire.Leave, wire.MemberRef{Member: member}))
}

func changedMember(change wire.MemberChange, err error) (kv.Member, error) {
	return wire.ToMember(&change.Member), err
}

// Autopilot returns the settings of the autopilot and the next change that it plans.
func (c *Client) Autopilot(ctx context.Context) (kv.AutopilotStatus, error) {
	a, err := send(ctx, c, &wire.GetAutopilot, wire.None{})
	return wire.ToAutopilot(&a), err
}

// AutopilotChange is a change of [kv.Autopilot]. Nil fields change nothing.
type AutopilotChange struct {
	Enabled   *bool
	Voters    *int
	DeadAfter *time.Duration
	// RemoveAfter is how long a learner must be unreachable before the leader removes it.
	RemoveAfter *time.Duration
	// LeaderZone is the zone in which the leader should run; "" removes the preference.
	LeaderZone *string
}

// ChangeAutopilot changes settings of the autopilot, and returns its new status.
func (c *Client) ChangeAutopilot(ctx context.Context, change AutopilotChange) (kv.AutopilotStatus, error) {
	a, err := send(ctx, c, &wire.ChangeAutopilot, wire.AutopilotChange{
		Enabled: change.Enabled, Voters: change.Voters, DeadAfterMillis: wire.OptionalMillis(change.DeadAfter),
		RemoveAfterMillis: wire.OptionalMillis(change.RemoveAfter), LeaderZone: change.LeaderZone,
	})
	return wire.ToAutopilot(&a), err
}

// ReadRules returns the cluster's settings for reads.
func (c *Client) ReadRules(ctx context.Context) (kv.ReadRules, error) {
	r, err := send(ctx, c, &wire.GetReads, wire.None{})
	return wire.ToReadRules(r), err
}

// ChangeReadRules changes the cluster's settings for reads. See [kv.ReadSettings].
func (c *Client) ChangeReadRules(ctx context.Context, change kv.ReadChange) error {
	_, err := send(ctx, c, &wire.ChangeReads, wire.FromReadChange(change))
	return err
}

// Level returns the feature level of the cluster.
func (c *Client) Level(ctx context.Context) (kv.ClusterLevel, error) {
	l, err := send(ctx, c, &wire.GetLevel, wire.None{})
	return kv.ClusterLevel(l), err
}

// RaiseLevel raises the feature level of the cluster. See [kv.LevelAdmin].
func (c *Client) RaiseLevel(ctx context.Context, level uint32) error {
	_, err := send(ctx, c, &wire.RaiseLevel, wire.LevelChange{Level: level})
	return err
}

// LogLevel returns the log level of the first endpoint that responds.
func (c *Client) LogLevel(ctx context.Context) (slog.Level, error) {
	l, err := send(ctx, c, &wire.GetLogLevel, wire.None{})
	if err != nil {
		return 0, err
	}
	return wire.ToLogLevel(l)
}

// SetLogLevel sets the log level of the first endpoint that responds, until that member restarts.
func (c *Client) SetLogLevel(ctx context.Context, level slog.Level) error {
	_, err := send(ctx, c, &wire.SetLogLevel, wire.FromLogLevel(level))
	return err
}
