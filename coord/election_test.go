package coord

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

func TestElection(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		first, second := NewElection(c.Node(0), "web"), NewElection(c.Node(0), "web")
		var seen []string
		go func() {
			for leader, err := range NewElection(c.Node(0), "web").Observe(ctx) {
				if err != nil {
					t.Error(err)
				}
				seen = append(seen, leader.Value)
			}
		}()
		synctest.Wait()
		wantError(t, "Proclaim before Campaign", first.Proclaim(ctx, "x"), ErrNotLeader)
		won := make(chan *Lock, 1)
		for _, step := range []func() error{
			func() error { _, err := first.Campaign(ctx, "a"); return err },
			func() error { _, err := first.Campaign(ctx, "a2"); return err },
			func() error { return first.Proclaim(ctx, "a3") },
			func() error {
				go func() {
					l, err := second.Campaign(ctx, "b")
					if err != nil {
						t.Error(err)
					}
					won <- l
				}()
				return nil
			},
			func() error { return first.Resign(ctx) },
			func() error { return first.Resign(ctx) }, // no effect
			func() error { return Break(ctx, c.Node(0), "web") },
		} {
			if err := step(); err != nil {
				t.Error(err)
			}
			synctest.Wait()
		}
		l := <-won
		<-l.Context().Done()
		wantError(t, "Proclaim after Break", second.Proclaim(ctx, "x"), ErrNotLeader)
		want := []string{"", "a", "a2", "a3", "b", ""}
		synctest.Wait()
		if len(seen) != len(want) {
			t.Fatalf("observed %q, want %q", seen, want)
		}
		for i := range want {
			if seen[i] != want[i] {
				t.Fatalf("observed %q, want %q", seen, want)
			}
		}
	})
}

// Other clients read the mode of a lock from the value of its key, which a leader chooses.
func TestElectionValueCannotShareTheLock(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx := t.Context()
		e := NewElection(c.Node(0), "web")
		for _, value := range []string{`{"concord_lock":"shared"}`, `{"concord_lock":"slots","slots":2}`} {
			if _, err := e.Campaign(ctx, value); kv.CodeOf(err) != kv.InvalidArgument {
				t.Errorf("Campaign with %s: got error %v, want InvalidArgument", value, err)
			}
			if _, err := e.Campaign(ctx, `{"host":"a","slots":2}`); err != nil {
				t.Fatal(err)
			}
			if err := e.Proclaim(ctx, value); kv.CodeOf(err) != kv.InvalidArgument {
				t.Errorf("Proclaim with %s: got error %v, want InvalidArgument", value, err)
			}
			wantError(t, "Resign", e.Resign(ctx), nil)
		}
	})
}

// Observe reports that its member has no leader, and continues after the partition.
func TestObserveOnPartitionedMember(t *testing.T) {
	onCluster(t, 3, func(t *testing.T, c *concordtest.Cluster) {
		lost := c.Leader()
		other := NewElection(c.Node((lost+1)%3), "web")
		if _, err := other.Campaign(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
		failed, healed := false, false
		for leader, err := range NewElection(c.Node(lost), "web").Observe(t.Context()) {
			switch {
			case err != nil && !errors.Is(err, kv.ErrNoLeader) && !errors.Is(err, kv.ErrUnavailable):
				t.Fatal(err)
			case err != nil && !healed:
				failed, healed = true, true
				if err := other.Proclaim(t.Context(), "b"); err != nil {
					t.Fatal(err)
				}
				c.Heal()
			case err == nil && !failed:
				c.Partition([]int{lost})
			}
			if leader.Value == "b" {
				break
			}
		}
		if !failed {
			t.Error("Observe did not report that the member had no leader")
		}
		if err := other.Resign(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// A candidate that lost the leadership releases its lease when it campaigns again.
func TestCampaignAfterBreak(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		e := NewElection(s, "web")
		for range 5 {
			l, err := e.Campaign(t.Context(), "a")
			if err != nil {
				t.Fatal(err)
			}
			if err := Break(t.Context(), s, "web"); err != nil {
				t.Fatal(err)
			}
			<-l.Context().Done()
		}
		time.Sleep(3 * DefaultTTL)
		if all, err := s.Leases(t.Context()); err != nil || len(all.IDs) > 1 {
			t.Errorf("%d leases remain, error %v; want at most 1", len(all.IDs), err)
		}
		if err := e.Resign(t.Context()); err != nil {
			t.Error(err)
		}
		synctest.Wait()
	})
}
