package member

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// TestRemovedMemberStops checks that a removed member stops, either immediately or at its next start.
func TestRemovedMemberStops(t *testing.T) {
	need.Long(t)
	t.Parallel()
	c := newTestCluster(t, 4, OperatorManaged())
	c.openAll()
	c.close(3)
	for _, i := range []int{3, 2} { // the closed member first, so that the cluster keeps its quorum
		var id kv.MemberID
		for _, m := range c.nodes[0].machine.Members() {
			if m.Name == c.name(i) {
				id = m.ID
			}
		}
		if err := c.nodes[0].RemoveMember(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	c.start(3)
	for _, i := range []int{2, 3} {
		select {
		case <-c.nodes[i].Done():
			if err := c.nodes[i].Err(); !errors.Is(err, ErrRemoved) {
				t.Errorf("error of %s: %v, want %v", c.name(i), err, ErrRemoved)
			}
		case <-time.After(30 * time.Second):
			t.Errorf("%s still runs after 30 seconds", c.name(i))
		}
	}
	if _, err := c.nodes[0].Put(t.Context(), "a", "1"); err != nil {
		t.Error(err)
	}
}

// A removed member of a list of peers stops. It can join again only with Rejoin.
func TestRemovedPeerRejoins(t *testing.T) {
	need.Long(t)
	t.Parallel()
	c := newTestCluster(t, 3)
	c.openAll()
	removed := c.nodes[2]
	if err := c.nodes[0].RemoveMember(t.Context(), removed.id); err != nil {
		t.Fatal(err)
	}
	select {
	case <-removed.Done():
	case <-time.After(30 * time.Second):
		t.Fatal("the removed member still runs after 30 seconds")
	}
	c.close(2)
	if _, err := openWith(t.Context(), c.dirs[2], c.options(2)...); !errors.Is(err, ErrRemoved) || !strings.Contains(err.Error(), "--rejoin") {
		t.Fatalf("open the removed member: %v, want ErrRemoved and --rejoin", err)
	}
	c.open(2, Rejoin())
	if c.nodes[2].id == removed.id {
		t.Error("the member still has the ID of the removed member")
	}
}

// A member does not start with the data directory of another member.
func TestExchangedDirectories(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, 3)
	c.openAll()
	c.close(1)
	c.close(2)
	c.dirs[1], c.dirs[2] = c.dirs[2], c.dirs[1]
	for i := 1; i < 3; i++ {
		if _, err := openWith(t.Context(), c.dirs[i], c.options(i, Rejoin())...); err == nil || !strings.Contains(err.Error(), "data directory of member") {
			t.Errorf("open member %s with the directory of another member: %v", c.name(i), err)
		}
	}
}

func TestFormerMemberFormsNoCluster(t *testing.T) {
	need.Long(t)
	t.Parallel()
	f := newDiscoveryCluster(t, 2, 1)
	f.open(0)
	f.open(1)
	checkErr(t, "leave", f.nodes[1].Leave(t.Context()), nil)
	f.close(1)
	f.close(0)
	for range 2 { // the first start renames the data
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		n, err := f.tryOpen(ctx, 1, func(c *Config) { c.Cluster.ListenFirst = time.Millisecond })
		cancel()
		if err == nil {
			t.Fatalf("the former member has formed a cluster (close: %v)", n.Close())
		}
	}
	f.open(0)
	f.open(1)
	if got, want := f.nodes[1].Status().Cluster, f.nodes[0].Status().Cluster; got != want {
		t.Errorf("the member has joined the cluster %v, want %v", got, want)
	}
}
