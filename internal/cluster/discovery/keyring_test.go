package discovery

import (
	"bytes"
	"slices"
	"testing"

	"github.com/hashicorp/memberlist"

	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

func gossipKeys(of ...byte) (out [][]byte) {
	for _, b := range of {
		out = append(out, append(make([]byte, gossipKeySize-1), b))
	}
	return out
}

// TestSetKeys changes between all combinations of keys while another goroutine reads the
// ring.
func TestSetKeys(t *testing.T) {
	sets := [][]byte{{1}, {1, 2}, {2, 1}, {2}, {1, 2, 3}, {1, 3}, {3, 2, 1}, {4, 5}}
	for _, from := range sets {
		for _, to := range sets {
			ring, err := memberlist.NewKeyring(gossipKeys(from...), gossipKeys(from...)[0])
			if err != nil {
				t.Fatal(err)
			}
			done, ended := make(chan struct{}), make(chan struct{})
			go func() {
				defer close(ended)
				for {
					for _, k := range ring.GetKeys() {
						_ = bytes.Equal(k, nil)
					}
					select {
					case <-done:
						return
					default:
					}
				}
			}()
			if err := setKeys(ring, gossipKeys(to...)); err != nil {
				t.Errorf("%v to %v: %v", from, to, err)
			}
			close(done)
			<-ended
			got, want := ring.GetKeys(), gossipKeys(to...)
			if !bytes.Equal(got[0], want[0]) || len(got) != len(want) {
				t.Errorf("%v to %v: got keys %x", from, to, got)
			}
			for _, k := range want {
				if !slices.ContainsFunc(got, func(other []byte) bool { return bytes.Equal(k, other) }) {
					t.Errorf("%v to %v: key %x is missing in %x", from, to, k, got)
				}
			}
		}
	}
}

// Three processes change their gossip key step by step without losing contact. A process
// with the old key is rejected afterwards.
func TestGossipKeyRotation(t *testing.T) {
	need.Long(t)
	t.Parallel()
	p := &fakePeers{}
	hub := startProcess(t, 1, withGossip(p, 1))
	poll.Until(t, "gossip", func() bool { return hub.GossipAddr() != "" })
	p.add("10.0.0.1:2380", hub.Self)
	all := []*testProcess{hub, startProcess(t, 2, withGossip(p, 1, "10.0.0.1")), startProcess(t, 3, withGossip(p, 1, "10.0.0.1"))}
	together := func(l *testProcess) bool {
		for _, s := range l.sources {
			if g, ok := s.(*gossip); ok {
				return g.memberCount() == len(all)
			}
		}
		return false
	}
	for _, l := range all {
		poll.Until(t, "all other processes", func() bool { return len(l.Processes()) == 2 && together(l) })
	}
	round := uint64(0)
	for _, step := range [][]byte{{1, 2}, {2, 1}, {2}} {
		for _, l := range all {
			if err := l.SetGossipKeys(gossipKeys(step...)); err != nil {
				t.Fatal(err)
			}
			// An announcement after each single change must reach all processes.
			round++
			all[0].self.change(func(a *Announcement) { a.Name = string('a' + rune(round)) })
			all[0].Announce()
			for _, other := range all[1:] {
				poll.Until(t, "the changed announcement", func() bool {
					return slices.ContainsFunc(other.Processes(), func(s Process) bool { return s.ID == 1 && s.Name == string('a'+rune(round)) })
				})
			}
		}
		for _, l := range all {
			if !together(l) {
				t.Errorf("step %v: a process was lost", step)
			}
		}
	}
	late := startProcess(t, 4, withGossip(p, 1, "10.0.0.1"))
	poll.Until(t, "gossip", func() bool { return late.GossipAddr() != "" })
	poll.Until(t, "a failed join", func() bool {
		return slices.ContainsFunc(late.Problems(), func(p Problem) bool { return p.Source == "gossip" && p.Target != "" })
	})
	if slices.ContainsFunc(hub.Processes(), func(s Process) bool { return s.ID == 4 }) {
		t.Error("a process with the old key was accepted")
	}
	for _, bad := range [][][]byte{nil, {make([]byte, 16)}} {
		if hub.SetGossipKeys(bad) == nil {
			t.Errorf("SetGossipKeys(%x) returned no error", bad)
		}
	}
}
