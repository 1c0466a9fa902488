package differential

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/test/compat/servers"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// errNotEnoughStarted is the error as etcd sends it. Clients recognize it by its text.
var errNotEnoughStarted = status.Error(codes.Unknown, rpctypes.ErrorDesc(rpctypes.ErrGRPCMemberNotEnoughStarted))

// compareCases makes the calls one after another and compares the responses.
func compareCases(t *testing.T, p *pair, all []errorCase) {
	t.Helper()
	for _, s := range all {
		etcd, concord := p.both(s.do)
		if s.want != nil && !equal(response{err: etcd.err}, response{err: s.want}) {
			t.Errorf("%s: etcd returned %v, want %v", s.name, etcd, s.want)
		}
		if !equal(etcd, concord) {
			t.Errorf("%s:\n   etcd: %.1000v\nconcord: %.1000v", s.name, etcd, concord)
		}
	}
}

func alarm(name string, action pb.AlarmRequest_AlarmAction, member uint64, kind pb.AlarmType) errorCase {
	return methodCase(name, nil, pb.NewMaintenanceClient, pb.MaintenanceClient.Alarm, &pb.AlarmRequest{Action: action, MemberID: member, Alarm: kind})
}

// statusCall requests the status of a member after it has applied all entries.
var statusCall = errorCase{"status", nil, func(ctx context.Context, c *grpc.ClientConn) response {
	if _, err := pb.NewKVClient(c).Range(ctx, &pb.RangeRequest{Key: []byte("a")}); err != nil {
		return response{nil, err}
	}
	resp, err := pb.NewMaintenanceClient(c).Status(ctx, &pb.StatusRequest{})
	return response{resp, err}
}}

// alarmCases returns a request of each kind that an alarm may reject. writes is the
// expected error of requests that write, others that of other changes.
func alarmCases(writes, others error) []errorCase {
	a, b := []byte("a"), []byte("b")
	put := putOps("b")[0]
	return []errorCase{
		caseOf("put", writes, &pb.PutRequest{Key: a}),
		caseOf("put without key", rpctypes.ErrGRPCEmptyKey, &pb.PutRequest{}),
		caseOf("put with an unknown lease", writes, &pb.PutRequest{Key: a, Lease: 5}),
		caseOf("transaction that puts", writes, &pb.TxnRequest{Success: []*pb.RequestOp{put}}),
		caseOf("transaction that puts in the other branch", writes, &pb.TxnRequest{Failure: []*pb.RequestOp{put}}),
		caseOf("transaction that puts, nested", writes, &pb.TxnRequest{Success: []*pb.RequestOp{nest(&pb.TxnRequest{Failure: []*pb.RequestOp{put}})}}),
		caseOf("transaction that deletes", others, &pb.TxnRequest{Success: []*pb.RequestOp{deleteOp("x", "")}}),
		caseOf("transaction that reads", nil, &pb.TxnRequest{Success: []*pb.RequestOp{rangeOp(&pb.RangeRequest{Key: a})}}),
		caseOf("range", nil, &pb.RangeRequest{Key: a, RangeEnd: []byte("z")}),
		caseOf("serializable range", nil, &pb.RangeRequest{Key: b, Serializable: true}),
		caseOf("delete", others, &pb.DeleteRangeRequest{Key: b}),
		caseOf("compaction", others, &pb.CompactionRequest{Revision: 1 << 40}),
		caseOf("grant", writes, &pb.LeaseGrantRequest{ID: 500, TTL: 100}),
		caseOf("renewal", nil, &pb.LeaseKeepAliveRequest{ID: 77}),
		caseOf("revocation of an unknown lease", others, &pb.LeaseRevokeRequest{ID: 5}),
		statusCall,
	}
}

// TestAlarms raises and clears alarms, and makes all kinds of requests during each
// alarm.
func TestAlarms(t *testing.T) {
	const raise, clear, list = pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE, pb.AlarmRequest_GET
	const none, space, corrupt = pb.AlarmType_NONE, pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT
	for _, members := range []int{1, 3} {
		p := newPair(t, members)
		for _, req := range setupRequests {
			if a, b := p.both(callOf(req)); a.err != nil || !equal(a, b) {
				t.Fatalf("%v\n   etcd: %v\nconcord: %v", req, a, b)
			}
		}
		compareCases(t, p, []errorCase{
			alarm("none", list, 0, none), alarm("raise none", raise, 9, none), alarm("clear none", clear, 9, none),
			alarm("raise", raise, 9, space), alarm("raise again", raise, 9, space), alarm("list", list, 0, none),
			alarm("list of a type", list, 0, space), alarm("list of another", list, 0, corrupt), alarm("list of a member", list, 4, space),
		})
		compareCases(t, p, alarmCases(rpctypes.ErrGRPCNoSpace, nil))
		compareCases(t, p, []errorCase{
			alarm("clear another type", clear, 4, space), alarm("clear of all members", clear, 0, space), alarm("clear", clear, 9, space),
			alarm("clear again", clear, 9, space), caseOf("put without alarms", nil, &pb.PutRequest{Key: []byte("a")}),
			alarm("raise the other type", raise, 9, corrupt),
		})
		compareCases(t, p, alarmCases(rpctypes.ErrGRPCCorrupt, nil))
		compareCases(t, p, []errorCase{
			alarm("both", raise, 1, space), statusCall,
			alarm("clear of the first", clear, 9, corrupt), caseOf("put with the second", rpctypes.ErrGRPCNoSpace, &pb.PutRequest{Key: []byte("a")}),
			alarm("clear of the second", clear, 1, space), caseOf("put without alarms", nil, &pb.PutRequest{Key: []byte("a")}), statusCall,
		})
	}
}

func downgrade(name string, want error, action pb.DowngradeRequest_DowngradeAction, version string) errorCase {
	return methodCase(name, want, pb.NewMaintenanceClient, pb.MaintenanceClient.Downgrade, &pb.DowngradeRequest{Action: action, Version: version})
}

// TestDowngrades makes invalid downgrade requests, starts a downgrade and cancels it.
func TestDowngrades(t *testing.T) {
	const validate, enable, cancel = pb.DowngradeRequest_VALIDATE, pb.DowngradeRequest_ENABLE, pb.DowngradeRequest_CANCEL
	p := newPair(t, 1)
	// A new etcd cluster needs some time to determine its cluster version.
	cluster.Until(t, "etcd has a cluster version", func(context.Context) error {
		r, err := pb.NewMaintenanceClient(p.etcd.Conns[0]).Downgrade(t.Context(), &pb.DowngradeRequest{Action: validate, Version: "3.6"})
		if err == nil && r.Version != "3.7" {
			err = fmt.Errorf("got the version %s, want 3.7", r.Version)
		}
		return err
	})
	all := []errorCase{caseOf("put", nil, &pb.PutRequest{Key: []byte("a")})}
	for _, action := range []pb.DowngradeRequest_DowngradeAction{validate, enable} {
		for _, version := range []string{"", "3", "3.x", "a.b.c", "3.6.", "3.6.0.1", "v3.6.0", " 3.6.0"} {
			all = append(all, downgrade(fmt.Sprintf("%v to %q", action, version), rpctypes.ErrGRPCWrongDowngradeVersionFormat, action, version))
		}
		for _, version := range []string{"3.5.0", "3.5", "3.7.0", "3.8.0", "2.6.0", "0.0.0"} {
			all = append(all, downgrade(fmt.Sprintf("%v to %q", action, version), rpctypes.ErrGRPCInvalidDowngradeTargetVersion, action, version))
		}
	}
	for _, version := range []string{"3.6", "3.6.0", "3.6.12", "3.6.0-rc.1", "3.6.0+x"} {
		all = append(all, downgrade("validation of "+version, nil, validate, version))
	}
	compareCases(t, p, append(all,
		downgrade("cancellation of none", nil, cancel, ""), downgrade("unknown action", nil, 7, "3.6"), statusCall,
		downgrade("announcement", nil, enable, "3.6.3"), downgrade("cancellation", nil, cancel, ""), statusCall,
		methodCase("defragmentation", nil, pb.NewMaintenanceClient, pb.MaintenanceClient.Defragment, &pb.DefragmentRequest{}),
	))
}

// TestHashes creates the same history on both servers. Their hashes must be identical,
// until a revision is compacted in which a transaction changed several keys.
func TestHashes(t *testing.T) {
	p := newPair(t, 3)
	rng := rand.New(rand.NewPCG(3, 4))
	key := func() []byte { return fmt.Appendf(nil, "k%02d", rng.IntN(40)) }
	make := func(req proto.Message) int64 {
		t.Helper()
		a, b := p.both(callOf(req))
		if a.err != nil || !equal(a, b) {
			t.Fatalf("%v\n   etcd: %v\nconcord: %v", req, a, b)
		}
		return a.msg.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader().Revision
	}
	make(&pb.LeaseGrantRequest{ID: 77, TTL: 10_000})
	one := func() proto.Message {
		if rng.IntN(4) == 0 {
			return &pb.DeleteRangeRequest{Key: key()}
		}
		return &pb.PutRequest{Key: key(), Value: key(), Lease: int64(rng.IntN(2) * 77)}
	}
	var current int64
	compare := func(from int64) {
		t.Helper()
		for rev := from; rev <= current; rev += 7 {
			req := &pb.HashKVRequest{Revision: rev}
			a, err := pb.NewMaintenanceClient(p.etcd.Conns[0]).HashKV(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			for _, conn := range p.concord.Conns {
				b, err := pb.NewMaintenanceClient(conn).HashKV(t.Context(), req)
				if err != nil {
					t.Fatal(err)
				}
				if a.Hash != b.Hash || a.CompactRevision != b.CompactRevision || a.HashRevision != b.HashRevision {
					t.Fatalf("hash at %d of %d:\n   etcd: %v\nconcord: %v", rev, current, a, b)
				}
			}
		}
	}
	for range 150 {
		current = make(one())
	}
	settled(t, p, current)
	compare(1)
	compacted := current - 30
	make(&pb.CompactionRequest{Revision: compacted, Physical: true})
	for range 60 {
		var txn pb.TxnRequest
		for _, k := range rng.Perm(40)[:5] {
			txn.Success = append(txn.Success, putOps(fmt.Sprintf("k%02d", k))...)
		}
		txn.Success = append(txn.Success, deleteOp("x", "z"))
		current = make(&txn)
	}
	settled(t, p, current)
	compare(compacted + 1) // at the compacted revision, etcd returns the hash from before the compaction
}

// settled waits until all members have applied a revision.
func settled(t *testing.T, p *pair, rev int64) {
	t.Helper()
	for _, conn := range p.concord.Conns {
		ctx, cancel := context.WithTimeout(t.Context(), callTimeout)
		defer cancel()
		if r, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k")}); err != nil || r.Header.Revision != rev {
			t.Fatalf("%v, %v; want revision %d", r, err, rev)
		}
	}
}

// trio starts three members of etcd and three of Concord.
func trio(t *testing.T) *pair {
	t.Helper()
	return &pair{etcd: servers.Etcd(t, 3), concord: servers.Concord(t, 3)}
}

// TestReconfiguration makes member changes with etcd's strict check. A new etcd cluster
// rejects all changes until its members have been connected for five seconds.
func TestReconfiguration(t *testing.T) {
	p := trio(t)
	clusterClient := pb.NewClusterClient
	add := func(name string, want error, learner bool, port int) errorCase {
		return errorCase{name, want, func(ctx context.Context, c *grpc.ClientConn) response { // the list of members is sorted by ID
			_, err := clusterClient(c).MemberAdd(ctx, &pb.MemberAddRequest{
				PeerURLs: []string{fmt.Sprintf("http://127.0.0.1:%d", port)}, IsLearner: learner})
			return response{nil, err}
		}}
	}
	cluster.Until(t, "etcd adds a learner", func(context.Context) error {
		return add("", nil, true, 1).do(t.Context(), p.etcd.Conns[0]).err
	})
	if a := add("", nil, true, 1).do(t.Context(), p.concord.Conns[0]); a.err != nil {
		t.Fatal(a.err)
	}
	learner := func(do func(context.Context, pb.ClusterClient, uint64) error) call {
		return func(ctx context.Context, c *grpc.ClientConn) response {
			client := clusterClient(c)
			list, err := client.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
			if err != nil {
				return response{nil, err}
			}
			for _, m := range list.Members {
				if m.IsLearner {
					return response{nil, do(ctx, client, m.ID)}
				}
			}
			return response{nil, errors.New("the cluster has no learner")}
		}
	}
	compareCases(t, p, []errorCase{
		add("another learner", rpctypes.ErrGRPCTooManyLearners, true, 2),
		{"promotion of a learner that is not ready", rpctypes.ErrGRPCLearnerNotReady, learner(func(ctx context.Context, c pb.ClusterClient, id uint64) error {
			_, err := c.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: id})
			return err
		})},
		{"transfer of leadership to the learner", nil, func(ctx context.Context, c *grpc.ClientConn) response {
			return learner(func(ctx context.Context, _ pb.ClusterClient, id uint64) error {
				return moveOnLeader(ctx, p, c, id)
			})(ctx, c)
		}},
		{"removal of the learner", nil, learner(func(ctx context.Context, c pb.ClusterClient, id uint64) error {
			_, err := c.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id})
			return err
		})},
		methodCase("removal of an unknown member", rpctypes.ErrGRPCMemberNotFound, clusterClient, pb.ClusterClient.MemberRemove, &pb.MemberRemoveRequest{ID: 5}),
		add("a voter", nil, false, 3),
		add("a second voter", nil, false, 4),
		add("a third voter", errNotEnoughStarted, false, 5),
	})
}

// moveOnLeader sends a MoveLeader request to the leader of the cluster of c.
func moveOnLeader(ctx context.Context, p *pair, c *grpc.ClientConn, id uint64) (err error) {
	conns := p.concord.Conns
	for _, conn := range p.etcd.Conns {
		if conn == c {
			conns = p.etcd.Conns
		}
	}
	for _, conn := range conns {
		_, err = pb.NewMaintenanceClient(conn).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: id})
		if status.Convert(err).Message() != rpctypes.ErrorDesc(rpctypes.ErrGRPCNotLeader) {
			return err
		}
	}
	return err
}

// TestLastMember requests that a single member removes itself, and transfers leadership
// to itself.
func TestLastMember(t *testing.T) {
	p := newPair(t, 1)
	compareCases(t, p, []errorCase{
		{"removal of the last member", errNotEnoughStarted, withMember(func(ctx context.Context, c pb.ClusterClient, m *pb.Member) error {
			_, err := c.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: m.ID})
			return err
		})},
		{"transfer of leadership to the leader", nil, func(ctx context.Context, c *grpc.ClientConn) response {
			return withMember(func(ctx context.Context, _ pb.ClusterClient, m *pb.Member) error {
				_, err := pb.NewMaintenanceClient(c).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: m.ID})
				return err
			})(ctx, c)
		}},
	})
}
