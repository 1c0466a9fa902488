package member

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// waitVoters waits until these members are the voters, all running members have applied that, and
// the member list contains no old member IDs.
func (c *testCluster) waitVoters(want ...int) {
	c.t.Helper()
	var ids []uint64
	for _, i := range want {
		ids = append(ids, uint64(c.nodes[i].id))
	}
	slices.Sort(ids)
	c.waitFor(func() error {
		for _, n := range c.nodes {
			if n == nil {
				continue
			}
			s := n.replica.Status()
			voters := slices.Sorted(slices.Values(s.Voters))
			if members := n.machine.Members(); !slices.Equal(voters, ids) || len(members) != len(s.Voters)+len(s.Learners) {
				return fmt.Errorf("voters %x, want %x; members %+v; autopilot %+v", voters, ids, members, n.LastDecision())
			}
		}
		return nil
	})
}

// openNew opens a member that is not in the peer lists of the other members. It joins the cluster.
func (c *testCluster) openNew() int {
	c.t.Helper()
	addr := c.net.newAddr()
	i := len(c.nodes)
	c.peers = maps.Clone(c.peers)
	c.peers[c.name(i)] = addr
	c.dirs, c.nodes = append(c.dirs, c.t.TempDir()+"/data"), append(c.nodes, nil)
	c.open(i, Rejoin())
	return i
}

// waitLearner waits until a member is a learner that has applied all committed entries.
func (c *testCluster) waitLearner(i int) {
	c.t.Helper()
	c.waitFor(func() error {
		if s := c.nodes[i].Status(); s.Role != kv.LearnerRole || s.Applied == 0 || s.Applied < s.Committed {
			return fmt.Errorf("member %s: role %v, applied %d of %d entries; want a learner with all entries", c.name(i), s.Role, s.Applied, s.Committed)
		}
		return nil
	})
}

// changeSettings changes the cluster settings through a member.
func (c *testCluster) changeSettings(i int, change func(*Settings)) {
	c.t.Helper()
	s := c.nodes[i].Settings()
	change(&s)
	if err := c.nodes[i].SetSettings(c.t.Context(), s); err != nil {
		c.t.Fatal(err)
	}
}

// fastElections sets short timeouts, for tests that wait for elections.
func fastElections() Option { return Timing(20*time.Millisecond, 400*time.Millisecond) }

// TestLostDisk checks that each member, one after the other, can lose its disk. It then joins again
// with a new member ID and becomes a voter without a command of an operator.
func TestLostDisk(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections())
		c.openAll()
		for i := range 3 {
			key := fmt.Sprint("k", i)
			if _, err := c.nodes[i].Put(t.Context(), key, "1"); err != nil {
				t.Fatal(err)
			}
			old := c.nodes[i].id
			c.close(i)
			if err := os.RemoveAll(c.dirs[i]); err != nil {
				t.Fatal(err)
			}
			c.open(i)
			c.waitVoters(0, 1, 2)
			if c.nodes[i].id == old {
				t.Errorf("%s has its old ID %v after the disk was lost, want a new one", c.name(i), old)
			}
			checkValue(t, c.nodes[i], key, "1")
		}
	})
}

// TestGrow checks that a cluster of one member gets two more voters at the same time, and two more
// when the setting for the number of voters is 5.
func TestGrow(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1, fastElections())
		c.openAll()
		c.openNew()
		c.waitLearner(1)
		c.waitFor(func() error {
			const want = "with one more"
			if r := c.nodes[0].LastDecision(); len(r.Explanation) != 1 || !strings.Contains(r.Explanation[0], want) {
				return fmt.Errorf("explanation %q, want one that contains %q", r.Explanation, want)
			}
			return nil
		})
		c.waitVoters(0)
		c.openNew()
		c.waitVoters(0, 1, 2)
		c.openNew()
		c.openNew()
		c.waitLearner(3)
		c.waitLearner(4)
		c.waitVoters(0, 1, 2)
		c.changeSettings(3, func(s *Settings) { s.Voters = 5 })
		c.waitVoters(0, 1, 2, 3, 4)
		for i := range c.nodes {
			if _, err := c.nodes[i].Put(t.Context(), "k", "v"); err != nil {
				t.Errorf("put on %s: %v", c.name(i), err)
			}
		}
	})
}

// TestDeadMemberIsReplaced checks that a learner gets the vote of a member that does not respond
// for the time DeadAfter.
func TestDeadMemberIsReplaced(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections())
		c.openAll()
		c.openNew()
		c.waitLearner(3)
		c.waitVoters(0, 1, 2)
		c.changeSettings(0, func(s *Settings) { s.DeadAfter = time.Second })
		c.close(1)
		c.waitVoters(0, 2, 3)
		c.open(1) // it was demoted, and continues with its data
		c.waitLearner(1)
		if err := c.nodes[0].Capabilities().DemoteMember(t.Context(), c.nodes[3].id); err != nil {
			t.Fatal(err)
		}
		c.waitVoters(0, 1, 2)
		c.waitEntry(c.nodes[3].id, func(m kv.Member) bool { return m.Demoted })
	})
}

func TestNewNameAtTheAddressOfADeadVoter(t *testing.T) { joinAtOldAddress(t, false) }

func TestNewNameAtTheAddressOfAStoppedLearner(t *testing.T) { joinAtOldAddress(t, true) }

func joinAtOldAddress(t *testing.T, learner bool) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections())
		c.openAll()
		if learner {
			c.waitFor(func() error { return c.nodes[0].DemoteMember(t.Context(), c.nodes[1].id) })
		} else {
			c.changeSettings(0, func(s *Settings) { s.DeadAfter = time.Second })
		}
		members := c.nodes[0].machine.Members()
		old := members[slices.IndexFunc(members, func(m kv.Member) bool { return m.ID == c.nodes[1].id })]
		c.close(1)
		c.waitFor(func() error {
			_, err := c.nodes[0].admitMember(t.Context(), joinRequest{kv.Member{ID: 9, Name: "new", PeerAddrs: old.PeerAddrs, Level: old.Level}})
			return err
		})
	})
}

// TestAutopilotOff checks that the autopilot reports its next action but changes no votes while it
// is off. An operator can then promote the member.
func TestAutopilotOff(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections())
		c.openAll()
		c.changeSettings(0, func(s *Settings) { s.Autopilot, s.DeadAfter = false, time.Second })
		c.close(1)
		if err := os.RemoveAll(c.dirs[1]); err != nil {
			t.Fatal(err)
		}
		c.open(1)
		c.waitLearner(1)
		c.waitFor(func() error {
			for _, i := range []int{0, 2} {
				if r := c.nodes[i].LastDecision(); len(r.Explanation) == 2 && strings.Contains(r.Explanation[1], "takes the vote of") {
					return nil
				}
			}
			return fmt.Errorf("reports %+v and %+v contain no planned vote change", c.nodes[0].LastDecision(), c.nodes[2].LastDecision())
		})
		c.waitLearner(1)
		// The promoted member replaces the voter with its old member ID.
		c.waitFor(func() error { // a new leader may not know yet that the learner has all entries
			if err := c.nodes[2].PromoteMember(t.Context(), c.nodes[1].id); kv.CodeOf(err) == kv.FailedPrecondition {
				return err
			} else if err != nil {
				t.Fatal(err)
			}
			return nil
		})
		c.waitVoters(0, 1, 2)
	})
}

func TestAutopilotSettings(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir())
	want := Settings{Retention: 10 * time.Minute, HistoryBytes: 256 << 20, Autopilot: true, DeadAfter: 5 * time.Minute}
	if diff := cmp.Diff(want, n.Settings()); diff != "" {
		t.Errorf("default settings (-want +got):\n%s", diff)
	}
	for _, invalid := range []Settings{{Voters: 2}, {Voters: -1}, {Voters: machine.MaxVoters + 2}, {DeadAfter: time.Millisecond}, {DeadAfter: -time.Second}} {
		if err := n.SetSettings(t.Context(), invalid); kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("SetSettings(%+v): %v, want code %v", invalid, err, kv.InvalidArgument)
		}
	}
	want.Voters, want.Autopilot, want.DeadAfter = 7, false, 0
	if err := n.SetSettings(t.Context(), want); err != nil {
		t.Fatal(err)
	}
	want.DeadAfter = 5 * time.Minute // the default
	if diff := cmp.Diff(want, n.Settings()); diff != "" {
		t.Errorf("settings (-want +got):\n%s", diff)
	}
}

// nextLevel is the feature level of a future program.
const nextLevel = machine.ProgramLevel + 1

// TestRollingUpgrade upgrades three members, one after the other. The cluster level rises only on
// request, and an older program can then neither start nor join.
func TestRollingUpgrade(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections())
		c.openAll()
		raise := func() error { return c.nodes[0].levelAdmin().RaiseLevel(t.Context(), nextLevel) }
		for i := range c.nodes {
			if i == len(c.nodes)-1 {
				if err := raise(); !errors.Is(err, kv.ErrUnsupported) || !strings.Contains(err.Error(), `"n3"`) {
					t.Errorf("raise before the last upgrade: %v, want an error that names n3", err)
				}
			}
			c.waitLevel(machine.ProgramLevel)
			c.close(i)
			c.open(i, withLevel(nextLevel))
			c.waitFor(func() error { // until the member list contains the new level
				for _, m := range c.nodes[0].machine.Members() {
					if m.ID == c.nodes[i].id && m.Level == nextLevel && m.Version == Version {
						return nil
					}
				}
				return fmt.Errorf("members %+v, want the next level and version %s for %s", c.nodes[0].machine.Members(), Version, c.name(i))
			})
		}
		c.waitLevel(machine.ProgramLevel)
		if err := raise(); err != nil {
			t.Fatal(err)
		}
		c.waitLevel(nextLevel)
		unknown := func(dst []byte) []byte { return append(dst, 250, 0) }
		if _, err := c.nodes[1].path.Write(t.Context(), unknown); !errors.Is(err, kv.ErrUnsupported) {
			t.Errorf("proposal of an unknown command: %v, want %v", err, kv.ErrUnsupported)
		}
		c.close(2)
		checkOldProgram(c, 2)
		c.open(2, withLevel(nextLevel))
		c.waitVoters(0, 1, 2)
	})
}

// waitLevel waits until all members have applied this cluster level.
func (c *testCluster) waitLevel(want uint32) {
	c.t.Helper()
	c.waitFor(func() error {
		for i, n := range c.nodes {
			if got := n.machine.ClusterLevel(); got != want {
				return fmt.Errorf("%s has cluster level %d, want %d", c.name(i), got, want)
			}
		}
		return nil
	})
}

// checkOldProgram opens the closed member i with today's program, first with its data and then
// without. The cluster has the next level.
func checkOldProgram(c *testCluster, i int) {
	t := c.t
	t.Helper()
	n, err := openWith(t.Context(), c.dirs[i], c.options(i)...)
	if err == nil { // the snapshot of the member can be older than the cluster level
		<-n.Done()
		err = errors.Join(n.Err(), n.Close())
	}
	if levelErr, ok := errors.AsType[*machine.LevelError](err); !ok {
		t.Errorf("start of an older program: %v, want a LevelError", err)
	} else if want := (machine.LevelError{Cluster: nextLevel, Program: machine.ProgramLevel}); *levelErr != want {
		t.Errorf("start of an older program: %+v, want %+v", *levelErr, want)
	}
	if err := os.RemoveAll(c.dirs[i]); err != nil {
		t.Fatal(err)
	}
	n, err = openWith(t.Context(), c.dirs[i], c.options(i, Rejoin())...)
	if err == nil {
		t.Fatalf("an older program has joined the cluster; close: %v", n.Close())
	}
	if want := fmt.Sprint("the cluster has feature level ", nextLevel); !strings.Contains(err.Error(), want) {
		t.Errorf("error %q does not contain %q", err, want)
	}
}
