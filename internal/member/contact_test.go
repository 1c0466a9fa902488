package member

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// eventually repeats check until it returns nil.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	(&testCluster{t: t}).waitFor(check)
}

func noSeeds(c *Config) { c.Cluster.SeedAddrs = nil }

// newTwoSites returns three voters and the learner n4, which is stopped and recovered.
func newTwoSites(t *testing.T) *discoveryCluster {
	f := newDiscoveryCluster(t, 4, 3)
	f.open(0, 1, 2)
	f.open(3)
	f.waitPut(3, true)
	eventually(t, func() error { // a repeated put can leave a second entry
		_, err := f.nodes[3].Get(t.Context(), "k", kv.Strong)
		return err
	})
	f.close(3)
	succeeds[backup.Recovered](t)(backup.Recover(f.dirs[3], time.Now()))
	return f
}

func (f *discoveryCluster) waitConflict(i int, want string) {
	f.t.Helper()
	eventually(f.t, func() error {
		if got := f.conflictCondition(i).Reason; !strings.Contains(got, want) || want == "" && got != "" {
			return fmt.Errorf("conflict of member %d: %q, want %q", i+1, got, want)
		}
		return nil
	})
}

func TestRehearsalLeavesOriginalWritable(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newTwoSites(t)
		f.waitPut(0, true)
		f.openMember(3, serveConflict)
		f.waitPut(3, false)
		for i := range 3 {
			f.waitConflict(i, "a recovered copy")
			f.waitPut(i, true)
		}
		if o := overviewOf(t, f.nodes[0]); o.Leader == f.nodes[3].id || o.Members[3].Report != nil {
			t.Errorf("the overview of the original contains the report of the recovered member: %+v", o)
		}
		f.close(3)
		f.openMember(3, Rejoin(), noSeeds)
		f.waitPut(3, true)
		f.waitConflict(0, "")
	})
}

// Each side has removed the other one, and no seed address leads to the other side.
func TestHistoriesConflictUntilOperatorDecides(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newTwoSites(t)
		members := f.nodes[0].machine.Members()
		learner := members[slices.IndexFunc(members, func(m kv.Member) bool { return m.Learner })]
		eventually(t, func() error {
			if err := f.nodes[0].RemoveMember(t.Context(), learner.ID); !errors.Is(err, kv.ErrMemberNotFound) {
				return err
			}
			return nil
		})
		f.openMember(3, serveConflict, noSeeds)
		f.waitPut(3, false)
		for i := range 3 {
			f.waitConflict(i, "a recovered copy")
		}
		for i := range 4 {
			f.close(i)
		}
		f.openMember(3, serveConflict, noSeeds)
		f.waitPut(3, false)
		f.close(3)
		f.openMember(3, keepData, noSeeds)
		f.waitPut(3, true)
		f.openMember(0, Rejoin(), noSeeds)
		f.waitPut(0, true)
		if got := len(f.nodes[0].histories.Recoveries()); got != 1 {
			t.Errorf("the member that has joined the recovered cluster knows %d recoveries, want 1", got)
		}
	})
}

// A voter that reaches only the recovered member cannot know whether its own cluster still has a
// majority.
func TestLoneVoterKeepsDataUntilOperatorDecides(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, decide := range map[string]func(*discoveryCluster){
		"failover": func(f *discoveryCluster) {
			f.close(0)
			f.openMember(0, Rejoin(), noSeeds)
		},
		"rehearsal": func(f *discoveryCluster) {
			f.openMember(1)
			f.waitPut(0, true)
			f.waitPut(3, false)
			f.close(3)
			f.openMember(3, Rejoin(), noSeeds)
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				f := newTwoSites(t)
				for i := range 3 {
					f.close(i)
				}
				f.openMember(3)
				f.openMember(0)
				f.waitConflict(0, "a recovered copy")
				f.waitConflict(3, "from before the recovery")
				select {
				case <-f.nodes[0].done:
					t.Fatalf("the old voter has stopped: %v", f.nodes[0].Err())
				case <-time.After(8 * f.nodes[0].cfg.ElectionTimeout):
				}
				f.waitPut(3, true)
				for _, i := range []int{0, 3} {
					if next := f.conflictCondition(i).Next; !strings.Contains(next, "Choose between two clusters") {
						t.Errorf("next step of member %d: %q, want the choice between the histories", i+1, next)
					}
				}
				eventually(t, func() error {
					if f.conflictCondition(0).Minor {
						return errors.New("the conflict of the member without a leader is minor")
					}
					return nil
				})
				decide(f)
				for _, i := range []int{0, 3} {
					f.waitPut(i, true)
					f.waitConflict(i, "")
				}
			})
		})
	}
}

// A forgotten setting is no decision about a later conflict.
func TestRejoinFromBeforeConflictIsExplained(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, prepare := range map[string]func(*testing.T) *discoveryCluster{
		"two histories": newTwoSites,
		"two clusters": func(t *testing.T) *discoveryCluster {
			f := newSeparateStores(t, 2)
			f.openMember(0, keepData)
			return f
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				f := prepare(t)
				i := len(f.nodes) - 1
				for range 2 {
					f.openMember(i, serveConflict, Rejoin())
					f.waitPut(i, false)
					_, err := f.nodes[i].Put(t.Context(), "k", "v")
					for _, next := range []string{kv.NextStep(err), f.conflictCondition(i).Next} {
						if !strings.Contains(next, "keeps its data despite --rejoin") {
							t.Fatalf("next step %q, want the reason why --rejoin has no effect", next)
						}
					}
					f.close(i)
				}
				f.openMember(i, serveConflict)
				eventually(t, func() error {
					if n := f.nodes[i]; !n.savedMemberFile().DataMismatch && !isDiscardable(n.cfg.Dir) {
						return errors.New("the member has not saved the conflict")
					}
					return nil
				})
				f.close(i)
				f.openMember(i, Rejoin())
				f.waitPut(i, true)
			})
		})
	}
}

func TestNewAddressesWithoutSeeds(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, move := range map[string]func(n testNetwork, addrs []string){
		"two of three move": func(n testNetwork, addrs []string) { addrs[0], addrs[1] = n.newAddr(), n.newAddr() },
		"two are exchanged": func(_ testNetwork, addrs []string) { addrs[0], addrs[1] = addrs[1], addrs[0] },
	} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				f := newDiscoveryCluster(t, 3, 3)
				f.open(0, 1, 2)
				for i := range 3 {
					f.close(i)
				}
				move(f.net, f.addrs)
				for i := range 3 {
					f.openMember(i, noSeeds)
				}
				f.waitCurrentAddrs()
			})
		})
	}
}

// With seeds, the members are connected again before they have announced their addresses to each
// other.
func TestAddressesMoveInARing(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		const size = 4
		f := newDiscoveryCluster(t, size, 3)
		f.open(0, 1, 2)
		f.open(3)
		for range 3 {
			for i := range size {
				f.close(i)
			}
			f.addrs = append(f.addrs[1:], f.addrs[0])
			f.open(0, 1, 2, 3)
			f.waitCurrentAddrs()
		}
	})
}

// The voter n3 moves to the address of the learner n4, which is gone. n5 gets its old address.
func TestMoveToAddressOfDeadLearner(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		const deadAfter = 20 * time.Second
		f := newDiscoveryCluster(t, 5, 3)
		f.open(0, 1, 2)
		f.open(3)
		checkErr(t, "settings", f.nodes[0].ChangeSettings(t.Context(), func(s *Settings) { s.DeadAfter = deadAfter }), nil)
		learner := f.nodes[3].id
		f.close(3)
		f.close(2)
		f.addrs[2], f.addrs[4] = f.addrs[3], f.addrs[2]
		f.open(2)
		time.Sleep(deadAfter - time.Second)
		if f.nodes[0].machine.Removed(learner) {
			t.Error("the learner was removed while it could still return at another address")
		}
		f.open(4)
		f.waitCurrentAddrs()
	})
}

func (f *discoveryCluster) waitCurrentAddrs() {
	f.t.Helper()
	f.waitMembers(2, func(members []kv.Member) error {
		for _, m := range members {
			if want := f.addrs[m.Name[1]-'1']; !slices.Equal(m.PeerAddrs, []string{want}) {
				return fmt.Errorf("%s does not have the address %s", m.Name, want)
			}
		}
		return nil
	})
}

// No member can connect to the third one, but it can connect to them.
func TestCutOffMemberReportsToleranceOfLeader(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 3, 3)
		f.open(0, 1, 2)
		for i := range 3 {
			f.close(i)
		}
		for i := range 3 {
			f.openMember(i, func(c *Config) {
				c.Hooks.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
					if addr == f.addrs[2] {
						return nil, errors.New("blocked")
					}
					return f.net.dial(ctx, addr)
				}
			})
		}
		eventually(t, func() error {
			o := overviewOf(t, f.nodes[2])
			const want = "2 of 3 voters, survives 0 failures: n3 has a link to the leader that is slow, loses packets or works in one direction"
			if got := o.Health().Summary; got != want {
				return fmt.Errorf("summary %q, want %q", got, want)
			}
			if leader := max(f.nodes[0].Figures().Members.Tolerance, f.nodes[1].Figures().Members.Tolerance); leader != 0 {
				return fmt.Errorf("tolerance of the leader: %d, want 0", leader)
			}
			return nil
		})
	})
}

// The leader cannot connect to the new member, so the member receives no data.
func TestMemberWithoutDataIsUnavailable(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 2, 1)
		f.openMember(0, func(c *Config) {
			c.Cluster.ListenFirst = -1
			c.Hooks.Dial = func(context.Context, string) (net.Conn, error) { return nil, errors.New("blocked") }
		})
		f.waitPut(0, true)
		f.openMember(1, Rejoin())
		if _, err := f.nodes[1].Get(t.Context(), "k", kv.Eventual); kv.CodeOf(err) != kv.Unavailable {
			t.Errorf("eventual read: %v, want the code Unavailable", err)
		}
		eventually(t, func() error {
			o := overviewOf(t, f.nodes[1])
			if h := o.Health(); h.Up != 1 || !slices.Contains(h.Notes, "n2 is waiting for the data from the leader") {
				return fmt.Errorf("health %+v, want one voter and a note about the copy", h)
			}
			return nil
		})
	})
}

func TestFullLearnerStopsOnlyItself(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 4, 3)
		f.open(0, 1, 2)
		var heap atomic.Int64
		f.openMember(3, MemoryLimit(memlimit.Min), withHeap(heap.Load))
		f.waitPut(3, true)
		defer f.close(3) // Otherwise a stopping voter tries for seconds to give its vote to the learner.
		learner := f.nodes[3]
		heap.Store(memlimit.Min)
		eventually(t, func() error {
			if !slices.ContainsFunc(learner.Conditions(), func(c kv.Condition) bool { return c.Name == "memory" && c.Reason != "" && !c.Minor }) {
				return errors.New("the full learner is ready")
			}
			return nil
		})
		succeeds[emptyResponse](t)(f.nodes[0].setPeerMemory(t.Context(), memoryRequest{memoryReport{Member: learner.id, Full: true}}))
		checkErr(t, "admit a write on a voter", f.nodes[0].memory.Admit(t.Context(), 1), nil)
		eventually(t, func() error {
			if err := f.nodes[0].PromoteMember(t.Context(), learner.id); err == nil || !strings.Contains(err.Error(), "memory limit") {
				return fmt.Errorf("promote the full learner: %v, want an error about its memory limit", err)
			}
			return nil
		})
	})
}

func TestAskPeer(t *testing.T) {
	need.Long(t)
	t.Parallel()
	f := newRealDiscoveryCluster(t, 2, 1)
	f.open(0)
	own, id := ClusterConfig{Name: "test", Secret: f.secret}, f.nodes[0].machine.Cluster()
	for name, test := range map[string]struct {
		cfg     ClusterConfig
		cluster kv.ClusterID
		addr    string
		want    PeerState
	}{
		"leader":        {own, id, f.addrs[0], PeerWithLeader},
		"no secret":     {ClusterConfig{}, id, f.addrs[0], PeerUnknown},
		"other cluster": {own, id + 1, f.addrs[0], PeerAbsent},
		"stopped":       {own, id, f.addrs[1], PeerAbsent},
	} {
		eventually(t, func() error {
			if got, err := AskPeer(t.Context(), Config{Cluster: test.cfg}, test.cluster, test.addr); got != test.want || err != nil {
				return fmt.Errorf("%s: state %d and error %v, want state %d", name, got, err, test.want)
			}
			return nil
		})
	}
}

// A decision covers only the members that were known and silent when the operator made it.
func TestKeepDataDecidesOnlyKnownConflict(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newTwoSites(t)
		stopAll := func() {
			for i := range 4 {
				f.close(i)
			}
		}
		staysRejected := func(when string) {
			t.Helper()
			for range 4 {
				if _, err := f.nodes[3].Put(t.Context(), "k", "v"); !errors.Is(err, ErrClusterConflict) {
					t.Fatalf("put %s: %v, want ErrClusterConflict", when, err)
				}
				time.Sleep(f.nodes[3].cfg.ElectionTimeout)
			}
		}
		f.openMember(3, serveConflict)
		f.waitPut(3, false)
		f.close(3)
		f.openMember(3, keepData)
		staysRejected("beside the running original")
		stopAll()
		f.openMember(3, keepData)
		staysRejected("with a forgotten setting")
		if next := f.conflictCondition(3).Next; !strings.Contains(next, "restart it without --keep-data") {
			t.Errorf("next step %q, want a restart without --keep-data", next)
		}
		f.close(3)
		f.openMember(3, serveConflict)
		f.close(3)
		f.openMember(3, keepData)
		f.waitPut(3, true)
		f.open(0, 1, 2)
		f.waitPut(3, false)
	})
}

func TestSalvagedMemberIsRecoveredHistory(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 3, 1)
		f.open(0)
		f.open(1)
		f.waitPut(1, true)
		f.close(1)
		f.close(0)
		succeeds[backup.Salvaged](t)(backup.Salvage(f.dirs[1]))
		f.openMember(1)
		f.openMember(2, Rejoin())
		f.waitPut(2, true)
		f.openMember(0, serveConflict)
		f.waitConflict(0, "found")
		if c := f.conflictCondition(0); !strings.Contains(c.Reason, "found a recovered copy") {
			t.Fatalf("conflict of the original: %q, want only a recovered copy", c.Reason)
		}
		f.waitPut(1, false)
		f.waitPut(2, false)
		f.close(1)
		f.close(2)
		f.waitPut(0, true)
		f.openMember(1, Rejoin(), noSeeds)
		f.waitPut(1, true)
		f.waitConflict(0, "")
	})
}

func isDiscardable(dir string) bool {
	saved, _ := memberfile.LoadBranches(vfs.OS(), dir)
	return saved.Discardable
}

func TestIntroductionFromOtherHistoryIsIgnored(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 2, 2)
		f.open(0, 1)
		n, removed := f.nodes[0], f.nodes[1].id
		if err := f.nodes[1].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		f.waitMembers(0, hasVoters(1))
		for _, test := range []struct {
			name string
			from introduction
			want bool
		}{
			{"other cluster", introduction{Cluster: n.machine.Cluster() + 1, Member: 1, Removed: []kv.MemberID{removed}}, false},
			{"lacks a removal", introduction{Cluster: n.machine.Cluster(), Member: 2}, false},
			{"later member", introduction{Cluster: n.machine.Cluster(), Member: 3, Removed: []kv.MemberID{removed}}, true},
		} {
			n.acceptIntroduction(&test.from)
			isSender := func(p transport.PeerStatus) bool { return p.ID == uint64(test.from.Member) }
			if got := slices.ContainsFunc(n.transport.Peers(), isSender); got != test.want {
				t.Errorf("%s: the sender is a peer: %v, want %v", test.name, got, test.want)
			}
		}
	})
}
