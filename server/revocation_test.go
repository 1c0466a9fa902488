package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// isLocalCall reports whether the member decides a call by its own applied
// state. It rejects such a call only after it has applied the revocation.
func isLocalCall(r *row) bool {
	switch _, method, _ := strings.Cut(strings.TrimPrefix(r.method, "/"), "/"); method {
	case "Status", "MemberList", "Alarm", "LeaseGrant", "LeaseRevoke", "LeaseTimeToLive", "LeaseKeepAlive", "LeaseLeases":
		return true
	default:
		return strings.Contains(r.body, "serializable")
	}
}

// openWatch opens a watch, and returns a function that waits for its end and returns the reason.
func (f *rightsCluster) openWatch(p *memberServer, secret string) (ended func() string) {
	f.t.Helper()
	ctx := metadata.AppendToOutgoingContext(f.t.Context(), rpctypes.TokenFieldNameGRPC, secret)
	stream, err := pb.NewWatchClient(p.conn).Watch(ctx)
	f.must(stream, err)
	f.must(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
		Key: []byte("in/"), RangeEnd: []byte("in0"),
	}}}))
	r, err := stream.Recv()
	f.must(r, err)
	if !r.Created || r.Canceled {
		f.t.Fatalf("instead of a watch: %v", r)
	}
	end := make(chan string, 1)
	go func() {
		for {
			r, err := stream.Recv()
			if err != nil {
				end <- err.Error()
				return
			}
			if r.Canceled {
				end <- r.CancelReason
				_ = stream.CloseSend()
				return
			}
		}
	}()
	return func() string {
		select {
		case reason := <-end:
			return reason
		case <-time.After(callTimeout):
			return "no end in a minute"
		}
	}
}

// TestRevokedToken uses an access token on every member immediately after its
// revocation on one member. The first call must fail, and watches must end.
func TestRevokedToken(t *testing.T) {
	need.Long(t)
	virtual.Run(t, testRevokedToken)
}

func testRevokedToken(t *testing.T) {
	f := newRightsCluster(t)
	for by := range rightsMembers {
		var asked []row
		for _, r := range rows() {
			if r.need != nothing && r.need != outside && !r.changesState && !isLocalCall(&r) && !strings.Contains(r.method, "Auth/Auth") {
				asked = append(asked, r)
			}
		}
		if len(asked) < 40 {
			t.Fatalf("only %d calls are tested, want at least 40", len(asked))
		}
		for i := range asked {
			// The tokens have the role root, because some calls need it.
			secret := f.accessToken(kv.NewAccessToken{Name: fmt.Sprint("t", by, i), Roles: []string{kv.RootName}})
			r := &asked[i]
			for _, p := range f.members {
				if got := f.call(p, r, secret); got != "" {
					t.Fatalf("%s %s before: %q", r.method, r.body, got)
				}
			}
			f.revoke(by, secret)
			for m, p := range f.members {
				if got := f.call(p, r, secret); got != badToken {
					t.Errorf("%s %s of n%d, revoked by n%d: %q", r.method, r.body, m+1, by+1, got)
				}
			}
		}
		f.revokedLocally(by)
		f.revokedBeforeElection(by, asked)
	}
}

// revokedBeforeElection revokes a token and then changes the leader.
func (f *rightsCluster) revokedBeforeElection(by int, asked []row) {
	f.t.Helper()
	secret := f.accessToken(kv.NewAccessToken{Roles: []string{kv.RootName}})
	leader := f.cluster.Leader()
	f.revoke(by, secret)
	f.must(nil, f.cluster.Node(leader).MoveLeader(f.t.Context(), 0))
	for i := range asked {
		for m, p := range f.members {
			if got := f.call(p, &asked[i], secret); got != badToken {
				f.t.Errorf("%s of n%d, revoked by n%d before an election: %q", asked[i].method, m+1, by+1, got)
			}
		}
	}
}

// revokedLocally revokes a token, and then makes the calls that members decide
// locally, after their watches have ended.
func (f *rightsCluster) revokedLocally(by int) {
	f.t.Helper()
	secret := f.accessToken(kv.NewAccessToken{Roles: []string{"inside"}})
	var ends []func() string
	for _, p := range f.members {
		ends = append(ends, f.openWatch(p, secret))
	}
	f.revoke(by, secret)
	for m, p := range f.members {
		if got := ends[m](); !strings.Contains(got, badToken) {
			f.t.Errorf("the watch of n%d, revoked by n%d, ended with %q", m+1, by+1, got)
		}
		for _, r := range rows() {
			if !isLocalCall(&r) || r.changesState {
				continue
			}
			if got := f.call(p, &r, secret); got != badToken {
				f.t.Errorf("%s of n%d, revoked by n%d, after its watch has ended: %q", r.method, m+1, by+1, got)
			}
		}
	}
}

// TestExpiredToken checks that calls fail on every member, and watches end, when a token expires.
func TestExpiredToken(t *testing.T) { virtual.Run(t, testExpiredToken) }

func testExpiredToken(t *testing.T) {
	f := newRightsCluster(t)
	secret := f.accessToken(kv.NewAccessToken{Roles: []string{"inside"}, TTL: time.Minute})
	var ends []func() string
	for _, p := range f.members {
		ends = append(ends, f.openWatch(p, secret))
	}
	read := rows()[0]
	for _, p := range f.members {
		if got := f.call(p, &read, secret); got != "" {
			t.Errorf("before: %q", got)
		}
	}
	f.cluster.Advance(time.Minute)
	for m, p := range f.members {
		if got := f.call(p, &read, secret); got != badToken {
			t.Errorf("n%d: %q", m+1, got)
		}
		if got := ends[m](); !strings.Contains(got, badToken) {
			t.Errorf("the watch of n%d ended with %q", m+1, got)
		}
	}
}
