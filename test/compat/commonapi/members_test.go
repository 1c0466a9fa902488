package commonapi

import (
	"context"
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/concord-kv/concord/test/compat/processes"
	"github.com/concord-kv/concord/test/harness/cluster"
)

func ofMembers() []behaviour {
	return []behaviour{
		{name: "list of members", etcd: []string{"member_test.go/TestMemberList"}, run: doMembers},
		{name: "added member", etcd: []string{"member_test.go/TestMemberAdd"}, run: doAddMember},
		{name: "removed member", etcd: []string{"member_test.go/TestMemberRemove"}, run: doRemoveMember},
		{name: "member change in an unhealthy cluster", etcd: []string{"member_test.go/TestMemberAdd", "member_test.go/TestMemberRemove"}, run: doRefuseMember, minMembers: 3},
	}
}

func members(t *testing.T, ctx context.Context, c *clientv3.Client) []*pb.Member {
	t.Helper()
	return get[*clientv3.MemberListResponse](t)(c.MemberList(ctx)).Members
}

func doMembers(t *testing.T, ctx context.Context, w *world) {
	cluster.Until(t, "all members are started", func(context.Context) error {
		list := members(t, ctx, w.c)
		if len(list) != w.Members {
			return fmt.Errorf("%d members", len(list))
		}
		for _, m := range list {
			if len(m.ClientURLs) == 0 || m.Name == "" || m.ID == 0 || m.IsLearner {
				return fmt.Errorf("%v", m)
			}
		}
		return nil
	})
}

// unhealthy is the error for a member change that would be unsafe at present.
const unhealthy = "etcdserver: unhealthy cluster"

// absent returns the address of a member that never starts. Concord's members either
// all use TLS or all do not: if a member is added with http to a cluster with https, it
// is listed with https, the scheme that it has to use.
func (w *world) absent() string {
	if w.Security == processes.Plain {
		return "http://127.0.0.1:1"
	}
	return "https://127.0.0.1:1"
}

// doAddMember adds a voter or a learner, with and without etcd's strict reconfiguration
// check. With the check, etcd rejects the change until its members have been connected
// for five seconds.
func doAddMember(t *testing.T, ctx context.Context, w *world) {
	for _, learner := range []bool{false, true} {
		for _, strict := range []bool{true, false} {
			f := w.startAnother(t, fmt.Sprintf("--strict-reconfig-check=%v", strict))
			add := f.c.MemberAdd
			if learner {
				add = f.c.MemberAddAsLearner
			}
			var added *clientv3.MemberAddResponse
			cluster.Until(t, "the member is added", func(context.Context) (err error) {
				added, err = add(ctx, []string{w.absent()})
				if err != nil && w.Members > 1 && strict {
					wantError(t, "adding a member too soon", err, unhealthy)
					return err
				}
				must(t, err)
				return nil
			})
			m := added.Member
			if m.ID == 0 || !slices.Equal(m.PeerURLs, []string{w.absent()}) || m.IsLearner != learner || len(added.Members) != w.Members+1 {
				t.Errorf("added %v of %v", m, added.Members)
			}
		}
	}
}

// doRemoveMember removes a member. The only member of a cluster cannot be removed.
func doRemoveMember(t *testing.T, ctx context.Context, w *world) {
	for _, strict := range []bool{true, false} {
		if !strict && w.Members == 1 {
			continue // etcd stops in this case
		}
		f := w.startAnother(t, fmt.Sprintf("--strict-reconfig-check=%v", strict))
		c := f.memberClient(t, 0)
		status := get[*clientv3.StatusResponse](t)(c.Status(ctx, f.Endpoints()[0]))
		var other uint64
		for _, m := range members(t, ctx, c) {
			other = m.ID
			if other != status.Header.MemberId {
				break
			}
		}
		if w.Members == 1 {
			_, err := c.MemberRemove(ctx, other)
			wantError(t, "removal of the only member", err, "etcdserver: re-configuration failed due to not enough started members")
			continue
		}
		var removed *clientv3.MemberRemoveResponse
		cluster.Until(t, "the member is removed", func(context.Context) (err error) {
			removed, err = c.MemberRemove(ctx, other)
			if err != nil && strict {
				wantError(t, "removing a member too soon", err, unhealthy)
				return err
			}
			must(t, err)
			return nil
		})
		if removed.Header.ClusterId != status.Header.ClusterId || len(removed.Members) != w.Members-1 ||
			slices.ContainsFunc(removed.Members, func(m *pb.Member) bool { return m.ID == other }) {
			t.Errorf("members after the removal of %x: %v", other, removed)
		}
	}
}

// doRefuseMember stops one of three members. The cluster must then reject the removal
// or addition of another member, because the cluster would have no majority.
func doRefuseMember(t *testing.T, ctx context.Context, w *world) {
	f := w.startAnother(t, "--strict-reconfig-check=true")
	gone := (f.Leader(ctx) + 1) % f.Members
	there := (gone + 1) % f.Members
	away := get[*clientv3.StatusResponse](t)(f.c.Status(ctx, f.Endpoints()[gone])).Header.MemberId
	c := f.memberClient(t, there)
	f.Stop(gone)
	f.Leader(ctx)
	for _, m := range members(t, ctx, c) {
		if m.ID == away {
			continue
		}
		_, err := c.MemberRemove(ctx, m.ID)
		wantError(t, "removal of one of the two running members", err, unhealthy)
	}
	_, err := c.MemberAdd(ctx, []string{w.absent()})
	wantError(t, "addition of a fourth voter while two members run", err, unhealthy)
	cluster.Until(t, "the stopped member is removed", func(context.Context) error {
		_, err := c.MemberRemove(ctx, away)
		return err
	})
	if n := len(members(t, ctx, c)); n != 2 {
		t.Errorf("%d members", n)
	}
}
