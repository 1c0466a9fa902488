package client

import (
	"cmp"
	"context"
	"errors"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// Status returns the status of the member at an endpoint of [Config]. An empty endpoint
// means the one that the client currently uses. Status does not try other endpoints.
func (c *Client) Status(ctx context.Context, endpoint string) (kv.Status, error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	endpoint = cmp.Or(endpoint, c.current.Load().address)
	var status kv.Status
	var err error = kv.Errorf(kv.InvalidArgument, "endpoint %q is not configured for this client", endpoint)
	// Create an empty slice of endpoints. The type []*endpoint cannot be written here, because the
	// parameter endpoint shadows the type name.
	tried := c.endpoints()[:0:0]
	for e := c.current.Load(); e != nil; e = c.untried(tried) { // a name can have several addresses
		tried = append(tried, e)
		if e.address != endpoint {
			continue
		}
		c.awaitAddress(ctx, e)
		status, err = c.status(ctx, e)
		if !errors.Is(err, errNotSent) {
			break
		}
	}
	return status, err
}

func (c *Client) status(ctx context.Context, e *endpoint) (kv.Status, error) {
	req := new(pb.StatusRequest)
	extension.Set(req, &extension.Request{Wanted: true})
	const isImpatient = true // no other endpoint can take over, and the caller wants to know of an outage
	r, _, err := callWhenConnected(ctx, c, e, isImpatient, unary(pb.NewMaintenanceClient, pb.MaintenanceClient.Status, req))
	if err != nil {
		return kv.Status{}, err
	}
	h := c.header(r.Header)
	st := kv.Status{
		Cluster: kv.ClusterID(r.Header.GetClusterId()), Member: kv.MemberID(r.Header.GetMemberId()),
		Leader: kv.MemberID(r.Leader), Term: kv.Term(r.RaftTerm),
		Committed: kv.Index(r.RaftIndex), Applied: kv.Index(r.RaftAppliedIndex),
		Revision: h.Revision, Time: h.Time,
		LiveBytes: r.DbSizeInUse, MemoryBytes: r.DbSize, Version: r.Version,
	}
	if serverKind(c.server.Load()) == concordServer {
		x, _ := extension.Get[extension.StatusResponse](r)
		st.Version = x.GetConcordVersion()
		st.Role = kv.Role(x.GetRole())
		st.CompactRevision = kv.Revision(x.GetCompactRevision())
		st.Hash = x.GetHash()
		st.Keys = int64(x.GetKeys())
		return st, nil
	}
	switch {
	case r.IsLearner:
		st.Role = kv.LearnerRole
	case st.Leader == st.Member:
		st.Role = kv.LeaderRole
	}
	return st, nil
}

// Members returns the members, sorted by ID. It is a linearizable read through etcd's API; see also
// [Client.ClusterMembers].
func (c *Client) Members(ctx context.Context) ([]kv.Member, error) {
	req := &pb.MemberListRequest{Linearizable: true}
	resp, err := call(ctx, c, readOnly, unary(pb.NewClusterClient, pb.ClusterClient.MemberList, req))
	if err != nil {
		return nil, err
	}
	out := make([]kv.Member, len(resp.Members))
	for i, m := range resp.Members {
		out[i] = toMember(m)
	}
	return out, nil
}

// AddMember adds a member with the given peer addresses. The cluster chooses its ID. The member
// sets its name and client addresses when it starts. The call uses etcd's API; see also
// [Client.ClusterAdd].
func (c *Client) AddMember(ctx context.Context, m kv.Member) (kv.Member, error) {
	if m.ID != 0 {
		return kv.Member{}, kv.Errorf(kv.Unsupported, "a client request must not set the ID of a new member: %w", kv.ErrUnsupported)
	}
	req := &pb.MemberAddRequest{PeerURLs: toURLs(m.PeerAddrs), IsLearner: m.Learner}
	resp, err := call(ctx, c, neverRetry, unary(pb.NewClusterClient, pb.ClusterClient.MemberAdd, req))
	if err != nil {
		return kv.Member{}, err
	}
	return toMember(resp.Member), nil
}

// PromoteMember makes a learner a voter. The learner must have caught up with the leader.
// The call uses etcd's API; see also [Client.ClusterPromote].
func (c *Client) PromoteMember(ctx context.Context, id kv.MemberID) error {
	req := &pb.MemberPromoteRequest{ID: uint64(id)}
	_, err := call(ctx, c, neverRetry, unary(pb.NewClusterClient, pb.ClusterClient.MemberPromote, req))
	return err
}

// RemoveMember removes a member through etcd's API. The ID of the removed member cannot be used
// again. By default, the server rejects the request if too few voters would be available for a
// quorum after the removal. With a Concord server, prefer [Client.ClusterRemove]: it also accepts a
// name, and transfers the leadership before it removes a leader.
func (c *Client) RemoveMember(ctx context.Context, id kv.MemberID) error {
	req := &pb.MemberRemoveRequest{ID: uint64(id)}
	_, err := call(ctx, c, neverRetry, unary(pb.NewClusterClient, pb.ClusterClient.MemberRemove, req))
	return err
}

// UpdateMember replaces the peer addresses of the member m.ID.
func (c *Client) UpdateMember(ctx context.Context, m kv.Member) error {
	req := &pb.MemberUpdateRequest{ID: uint64(m.ID), PeerURLs: toURLs(m.PeerAddrs)}
	_, err := call(ctx, c, neverRetry, unary(pb.NewClusterClient, pb.ClusterClient.MemberUpdate, req))
	return err
}

// MoveLeader transfers leadership to the given member. If the ID is 0, the leader chooses the
// member with the most up-to-date log. [Config.Endpoints] must include the current leader.
// [Client.ClusterMoveLeader] has no such requirement.
func (c *Client) MoveLeader(ctx context.Context, to kv.MemberID) error {
	if to == 0 {
		if err := c.requireConcord(ctx, "a leadership transfer without a target"); err != nil {
			return err
		}
	}
	req := &pb.MoveLeaderRequest{TargetID: uint64(to)}
	extension.Set(req, &extension.Request{Wanted: true})
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	var last error
	for e := range c.responsiveFirst(ctx) {
		_, _, err := callEndpoint(ctx, e, unary(pb.NewMaintenanceClient, pb.MaintenanceClient.MoveLeader, req))
		if err == nil {
			return nil
		}
		if last == nil || !errors.Is(err, kv.ErrNotLeader) {
			last = err
		}
	}
	return last
}

func toMember(m *pb.Member) kv.Member {
	return kv.Member{
		ID: kv.MemberID(m.ID), Name: m.Name, Learner: m.IsLearner,
		PeerAddrs: toAddrs(m.PeerURLs), ClientAddrs: toAddrs(m.ClientURLs),
	}
}

func toAddrs(urls []string) []string {
	addrs := make([]string, len(urls))
	for i, u := range urls {
		u = strings.TrimPrefix(u, "http://")
		addrs[i] = strings.TrimPrefix(u, "https://")
	}
	return addrs
}

func toURLs(addrs []string) []string {
	urls := make([]string, len(addrs))
	for i, a := range addrs {
		if !strings.Contains(a, "://") {
			a = "http://" + a
		}
		urls[i] = a
	}
	return urls
}
