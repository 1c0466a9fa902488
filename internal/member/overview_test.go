package member

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

func overviewOf(t *testing.T, n *Node) kv.Overview {
	t.Helper()
	o, err := n.Overview(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// TestOverview checks the overview of a cluster of three members, and after one and two members
// were closed. It needs real time, because the overview must contain the duration of a disk write.
func TestOverview(t *testing.T) {
	t.Parallel()
	c := newTestClusterOn(t, realNetwork{t}, 3, slowElections())
	c.openAll()
	for range 50 {
		if _, err := c.nodes[0].Put(t.Context(), "a", "1"); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range c.nodes {
		c.waitFor(func() error { return checkOverview(c, n) })
	}
	c.close(2)
	c.waitFor(func() error {
		o := overviewOf(t, c.nodes[0])
		closed := o.Members[2]
		switch {
		case closed.Report != nil || closed.Err == "" || closed.Silent <= 0 || closed.Connected:
			return fmt.Errorf("closed member: %+v, want one without a report and connection", closed)
		case o.Leader == 0 || o.Leader == closed.ID:
			return fmt.Errorf("leader %v, want a running member", o.Leader)
		}
		return checkSummary(&o, "2 of 3 voters, survives 0 failures: n3 ")
	})
	err := kv.Retire(t.Context(), c.nodes[0], c.nodes[1].id)
	if kv.CodeOf(err) != kv.FailedPrecondition {
		t.Errorf("remove a member that the quorum needs: %v, want code %v", err, kv.FailedPrecondition)
	} else if want := "1 of the remaining 2 voters would respond"; !strings.Contains(err.Error(), want) {
		t.Errorf("error %q does not contain %q", err, want)
	}
	c.close(1)
	c.waitFor(func() error {
		o := overviewOf(t, c.nodes[0])
		return checkSummary(&o, "no majority: 1 of 3 voters responds and 2 are needed: n2 ")
	})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = c.nodes[0].Overview(ctx)
	checkErr(t, "overview with a canceled context", err, context.Canceled)
	n := c.nodes[0]
	c.close(0)
	_, err = n.Overview(t.Context())
	checkErr(t, "overview of a closed member", err, kv.ErrClosed)
}

// checkOverview returns an error if the overview of member n does not contain complete reports of
// three members.
func checkOverview(c *testCluster, n *Node) error {
	o := overviewOf(c.t, n)
	if len(o.Members) != 3 || o.Asked != n.id || o.Cluster != n.machine.Cluster() {
		return fmt.Errorf("overview %+v, want 3 members of cluster %v as seen by %v", o, n.machine.Cluster(), n.id)
	}
	leaders := 0
	for i, m := range o.Members {
		r := m.Report
		switch {
		case r == nil:
			return fmt.Errorf("no report of member %s: %s", m.Name, m.Err)
		case m.Name != c.name(i) || r.Status.Member != m.ID || r.Version != Version:
			return fmt.Errorf("member %s with ID %v and version %s, want %s with ID %v and version %s", m.Name, r.Status.Member, r.Version, c.name(i), m.ID, Version)
		case r.UpTime <= 0 || r.LogWrite <= 0 || r.Resident <= 0 || r.DiskFree <= 0:
			return fmt.Errorf("report of %s lacks a measurement: %+v", m.Name, r)
		case len(r.Peers) != 2 || r.Revision != 51:
			return fmt.Errorf("report of %s: %d peers and revision %d, want 2 and 51", m.Name, len(r.Peers), r.Revision)
		case !m.Connected || m.Silent != 0 || m.Lag != 0:
			return fmt.Errorf("member %s: connected %t, silent for %v, lag %d; want a connected member without lag", m.Name, m.Connected, m.Silent, m.Lag)
		case m.ID == o.Leader:
			leaders++
		case m.RoundTrip <= 0:
			return fmt.Errorf("no round-trip time of follower %s", m.Name)
		}
	}
	if leaders != 1 {
		return fmt.Errorf("%d members are the leader %v, want 1", leaders, o.Leader)
	}
	return checkSummary(&o, "3 of 3 voters, survives 1 failure")
}

// checkSummary returns an error if the health summary of o does not start with want.
func checkSummary(o *kv.Overview, want string) error {
	if got := o.Health().Summary; !strings.HasPrefix(got, want) {
		return fmt.Errorf("summary %q, want one that starts with %q", got, want)
	}
	return nil
}

func TestOverviewOfOneMember(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir())
	if err := n.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	o := overviewOf(t, n)
	if len(o.Members) != 1 || o.Members[0].Report == nil {
		t.Errorf("members %+v, want one with a report", o.Members)
	}
	if o.Leader != n.id {
		t.Errorf("leader %v, want %v", o.Leader, n.id)
	}
	if err := checkSummary(&o, "1 of 1 voters, survives 0 failures"); err != nil {
		t.Error(err)
	}
	err := n.Leave(t.Context())
	if kv.CodeOf(err) != kv.FailedPrecondition {
		t.Errorf("the only member leaves: %v, want code %v", err, kv.FailedPrecondition)
	}
	if kv.NextStep(err) == "" {
		t.Errorf("error %q has no next step", err)
	}
	if _, err := n.Put(t.Context(), "a", "1"); err != nil {
		t.Errorf("put after the rejected call of Leave: %v", err)
	}
}

// TestLeave checks that the leader can leave a cluster of three members.
func TestLeave(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.openAll()
		i := leaderIndex(c)
		leader := c.nodes[i]
		c.waitFor(func() error { return leader.Leave(t.Context()) })
		select {
		case <-leader.Done():
		default:
			t.Error("the member still runs after Leave has returned")
		}
		checkErr(t, "error of the member", leader.Err(), nil)
		c.close(i)
		_, err := openWith(t.Context(), c.dirs[i], c.options(i)...)
		checkErr(t, "open the data directory again", err, ErrRemoved)
		for _, n := range c.nodes {
			if n == nil {
				continue
			}
			if _, err := n.Put(t.Context(), "a", "1"); err != nil {
				t.Error(err)
			}
			c.waitFor(func() error {
				o := overviewOf(t, n)
				return checkSummary(&o, "2 of 2 voters, survives 0 failures")
			})
		}
	})
}

// TestFollow checks that Follow reports changes of the leader and of the member list, and reports
// no state twice.
func TestFollow(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.openAll()
		n := c.nodes[0]
		var mu sync.Mutex
		var views []kv.MembershipView
		var ended sync.WaitGroup
		ended.Go(func() {
			for v := range n.Follow(t.Context()) {
				mu.Lock()
				views = append(views, v)
				mu.Unlock()
			}
		})
		last := func() kv.MembershipView {
			mu.Lock()
			defer mu.Unlock()
			if len(views) == 0 {
				return kv.MembershipView{}
			}
			return views[len(views)-1]
		}
		poll.Until(t, "Follow reports a leader and three members with names", func() bool {
			v := last()
			return v.Leader != 0 && len(v.Members) == 3 && v.Members[0].Name != ""
		})
		from := last().Leader
		to := kv.MemberID(0)
		for _, m := range last().Members {
			if m.ID != from && m.ID != n.id {
				to = m.ID
			}
		}
		c.waitFor(func() error { return n.MoveLeader(t.Context(), to) })
		poll.Until(t, "Follow reports the new leader", func() bool { return last().Leader == to })
		for v := range n.Follow(t.Context()) { // reports the current state immediately
			if len(v.Members) != 3 {
				t.Errorf("first report with %d members, want 3", len(v.Members))
			}
			break
		}
		for _, m := range last().Members {
			if m.ID != n.id && m.ID != to {
				c.waitFor(func() error { return n.RemoveMember(t.Context(), m.ID) })
			}
		}
		poll.Until(t, "Follow reports the removal", func() bool { return len(last().Members) == 2 })
		c.close(0)
		ended.Wait()
		mu.Lock()
		defer mu.Unlock()
		for i := 1; i < len(views); i++ {
			if reflect.DeepEqual(&views[i-1], &views[i]) {
				t.Errorf("Follow reports %+v twice", views[i])
			}
		}
	})
}

func TestFollowEndsWithItsContext(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for range n.Follow(ctx) {
		cancel()
	}
	if err := n.Ready(t.Context()); err != nil {
		t.Error(err)
	}
}

// TestAutopilot changes the autopilot settings of a cluster of two members. All members return them
// together with the next action that the leader plans.
func TestAutopilot(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 2)
		c.openAll()
		ctx := t.Context()
		a, err := c.nodes[0].Autopilot(ctx)
		checkErr(t, "autopilot", err, nil)
		if diff := cmp.Diff(kv.Autopilot{Enabled: true, Voters: 3, DeadAfter: 5 * time.Minute, RemoveAfter: 72 * time.Hour}, a.Autopilot); diff != "" {
			t.Fatalf("default autopilot settings (-want +got):\n%s", diff)
		}
		for _, invalid := range []kv.Autopilot{{Voters: 2}, {Voters: -1}, {Voters: 3, DeadAfter: time.Millisecond}} {
			if err := c.nodes[0].SetAutopilot(ctx, invalid); kv.CodeOf(err) != kv.InvalidArgument {
				t.Errorf("SetAutopilot(%+v): %v, want code %v", invalid, err, kv.InvalidArgument)
			}
		}
		want := kv.Autopilot{Enabled: false, Voters: 5, DeadAfter: time.Minute, RemoveAfter: time.Hour}
		checkErr(t, "set autopilot", c.nodes[0].SetAutopilot(ctx, want), nil)
		for _, n := range c.nodes {
			c.waitFor(func() error {
				a, err := n.Autopilot(ctx)
				switch {
				case err != nil:
					return err
				case a.Autopilot != want:
					return fmt.Errorf("autopilot settings %+v, want %+v", a.Autopilot, want)
				case a.Leader == 0 || a.Leader != n.Status().Leader:
					return fmt.Errorf("report of leader %v, want %v", a.Leader, n.Status().Leader)
				case len(a.Judgement) == 0 || !strings.Contains(a.Judgement[0], "the autopilot is off"):
					return fmt.Errorf("report %q, want the autopilot is off", a.Judgement)
				}
				return nil
			})
		}
		checkErr(t, "turn the autopilot on", c.nodes[1].SetAutopilot(ctx, kv.Autopilot{Enabled: true, Voters: 5, DeadAfter: time.Minute}), nil)
		c.close(1)
		c.waitFor(func() error {
			a, err := c.nodes[0].Autopilot(ctx)
			if err == nil && (a.Leader != 0 || len(a.Judgement) != 0 || a.Voters != 5) {
				err = fmt.Errorf("autopilot %+v without a quorum, want 5 voters and no report", a)
			}
			return err
		})
	})
}
