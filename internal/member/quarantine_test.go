package member

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// faultyMachine is a state machine that does not apply the commands that contain the text ignored.
type faultyMachine struct {
	replica.Machine
	ignored string
}

func (m faultyMachine) Apply(at replica.Position, commands [][]byte, results []any) {
	var applied [][]byte
	var positions []int // of the applied commands in commands
	for i, c := range commands {
		if !bytes.Contains(c, []byte(m.ignored)) {
			applied, positions = append(applied, c), append(positions, i)
		}
	}
	if results == nil {
		m.Machine.Apply(at, applied, nil)
		return
	}
	for i := range results {
		results[i] = kv.ErrClosed // an ignored command needs some result
	}
	got := make([]any, len(applied))
	m.Machine.Apply(at, applied, got)
	for i, position := range positions {
		results[position] = got[i]
	}
}

// ignoreCommands makes the state machine of a member ignore the commands that contain word.
func ignoreCommands(word string) Option {
	return withMachine(func(m replica.Machine) replica.Machine { return faultyMachine{m, word} })
}

// openFaulty opens a cluster. words maps the index of each faulty member to the word that its state machine
// ignores.
func openFaulty(t *testing.T, size int, words map[int]string) *testCluster {
	t.Helper()
	c := newTestCluster(t, size, Timing(20*time.Millisecond, 200*time.Millisecond))
	var group sync.WaitGroup
	for i := range size {
		var opts []Option
		if word := words[i]; word != "" {
			opts = append(opts, ignoreCommands(word))
		}
		group.Go(func() { c.start(i, opts...) })
	}
	group.Wait()
	for i := range size {
		c.waitReady(i)
	}
	return c
}

func mustPut(t *testing.T, n *Node, key string) {
	t.Helper()
	if _, err := kv.Put(t.Context(), n, key, []byte("value")); err != nil {
		t.Fatalf("put %s: %v", key, err)
	}
}

// leaderIndex returns the index of the leader. It waits until there is a leader.
func leaderIndex(c *testCluster) (leader int) {
	c.t.Helper()
	c.waitFor(func() error {
		id := c.nodes[0].Status().Leader
		leader = slices.IndexFunc(c.nodes, func(n *Node) bool { return n.id == id })
		if leader < 0 {
			return kv.ErrNoLeader
		}
		return nil
	})
	return leader
}

// checkQuarantined returns an error if a member is not quarantined.
func checkQuarantined(n *Node) error {
	if err := n.Ready(context.Background()); !errors.Is(err, kv.ErrQuarantined) {
		return fmt.Errorf("Ready returns %v, want %v", err, kv.ErrQuarantined)
	}
	return nil
}

// startWatch watches a key. It returns after the watch has started. The channel receives the error that ends the
// watch.
func startWatch(t *testing.T, n *Node, key string) <-chan error {
	ended, started := make(chan error, 1), make(chan struct{})
	go func() {
		first := true
		for _, err := range n.Watch(t.Context(), kv.WatchRequest{Key: []byte(key)}) {
			if first {
				close(started)
				first = false
			}
			if err != nil {
				ended <- err
				return
			}
		}
		ended <- nil
	}()
	<-started
	return ended
}

// checkRejectsAll checks that a quarantined member rejects all requests for keys.
func checkRejectsAll(t *testing.T, n *Node) {
	t.Helper()
	for name, call := range map[string]func() error{
		"serializable read": func() error { _, err := n.Get(t.Context(), "kept", kv.Eventual); return err },
		"linearizable read": func() error { _, err := n.Get(t.Context(), "kept", kv.Strong); return err },
		"put":               func() error { _, err := kv.Put(t.Context(), n, "more", "value"); return err },
		"watch of history": func() error {
			for _, err := range n.Watch(t.Context(), kv.WatchRequest{Key: []byte("kept"), Start: 1}) {
				return err
			}
			return nil
		},
		"backup": func() error { return n.Backup(t.Context(), new(bytes.Buffer)) },
	} {
		if err := call(); !errors.Is(err, kv.ErrQuarantined) {
			t.Errorf("%s: %v, want %v", name, err, kv.ErrQuarantined)
		}
	}
}

// TestFollowerWithDifferentData checks that a follower is quarantined if its state differs, and that an alarm names
// it. It returns to the cluster only with Rejoin.
func TestFollowerWithDifferentData(t *testing.T) {
	need.Long(t)
	t.Parallel()
	c := openFaulty(t, 3, map[int]string{2: "lost"})
	if leaderIndex(c) == 2 {
		c.waitFor(func() error { return c.nodes[2].MoveLeader(t.Context(), c.nodes[0].id) }) // a busy machine can delay it
	}
	healthy, faulty := c.nodes[0], c.nodes[2]

	ended := startWatch(t, faulty, "lost")
	mustPut(t, healthy, "kept")
	mustPut(t, healthy, "lost")

	c.waitFor(func() error { return checkQuarantined(faulty) })
	if err := <-ended; !errors.Is(err, kv.ErrQuarantined) {
		t.Errorf("the watch ended with %v, want %v", err, kv.ErrQuarantined)
	}
	checkRejectsAll(t, faulty)
	mustPut(t, healthy, "on")
	checkValue(t, healthy, "lost", "value")
	want := []kv.Alarm{{Member: faulty.id, Type: kv.AlarmDataMismatch}}
	if diff := cmp.Diff(want, healthy.Alarms()); diff != "" {
		t.Errorf("alarms (-want +got):\n%s", diff)
	}
	o := overviewOf(t, healthy)
	if notes := strings.Join(o.Health().Notes, "\n"); !strings.Contains(notes, "n3 is quarantined") {
		t.Errorf("notes of the overview: %q, want one that contains %q", notes, "n3 is quarantined")
	}

	old := faulty.id
	c.close(2)
	c.start(2, ignoreCommands("lost")) // without Rejoin, the member stays quarantined
	c.waitFor(func() error { return checkQuarantined(c.nodes[2]) })
	c.close(2)
	c.open(2, Rejoin())
	if c.nodes[2].id == old {
		t.Errorf("the member has its old ID %v after Rejoin, want a new one", old)
	}
	mustPut(t, c.nodes[2], "again")
	c.waitFor(func() error {
		if a := c.nodes[0].Alarms(); len(a) > 0 {
			return fmt.Errorf("alarms %v, want none", a)
		}
		return nil
	})
}

// TestLeaderWithDifferentData checks that a leader is quarantined if its state differs, and that another member
// becomes the leader.
func TestLeaderWithDifferentData(t *testing.T) {
	t.Parallel()
	c := openFaulty(t, 3, map[int]string{1: "lost"})
	faulty := c.nodes[1]
	if leader := leaderIndex(c); leader != 1 {
		c.waitFor(func() error { return c.nodes[leader].MoveLeader(t.Context(), faulty.id) }) // a busy machine can delay it
	}
	mustPut(t, c.nodes[0], "lost")
	c.waitFor(func() error { return checkQuarantined(faulty) })
	c.waitFor(func() error {
		if leader := c.nodes[0].Status().Leader; leader == faulty.id || leader == 0 {
			return fmt.Errorf("leader %v, want another member than %v", leader, faulty.id)
		}
		return nil
	})
	mustPut(t, c.nodes[0], "on")
	mustPut(t, c.nodes[2], "and on")
}

// TestNoMajorityWithEqualData checks that a cluster rejects writes if no majority of its members has the same state.
func TestNoMajorityWithEqualData(t *testing.T) {
	need.Long(t)
	t.Parallel()
	c := openFaulty(t, 2, map[int]string{1: "lost"})
	mustPut(t, c.nodes[0], "kept")
	_, _ = kv.Put(t.Context(), c.nodes[0], "lost", "value") // fails if the faulty member is the leader
	c.waitFor(func() error {
		_, err := kv.Put(t.Context(), c.nodes[0], "more", "value")
		if !errors.Is(err, kv.ErrCorrupt) {
			return fmt.Errorf("put: %v, want %v", err, kv.ErrCorrupt)
		}
		return nil
	})
	if diff := cmp.Diff([]kv.Alarm{{Type: kv.AlarmCorrupt}}, c.nodes[0].Alarms()); diff != "" {
		t.Errorf("alarms (-want +got):\n%s", diff)
	}
}
