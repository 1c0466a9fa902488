package member

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// TestJoinExisting checks that a process gets the member ID that an operator has added for its
// address, also if it was interrupted and has to join again. A process without the old data
// directory cannot get that ID again.
func TestJoinExisting(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, learner := range map[string]bool{"voter": false, "learner": true} {
		t.Run(name, func(t *testing.T) { testJoinExisting(t, learner) })
	}
}

func testJoinExisting(t *testing.T, learner bool) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 2, OperatorManaged())
		addr := c.peers["n2"]
		c.peers = map[string]string{"n1": c.peers["n1"]}
		c.open(0)
		c.peers = map[string]string{"n1": c.peers["n1"], "n2": addr}
		checkRejected(t, c.tryOpen(1, JoinExisting()), "no member was added")
		added, err := c.nodes[0].AddMember(t.Context(), kv.Member{PeerAddrs: []string{addr}, Learner: learner})
		if err != nil {
			t.Fatal(err)
		}
		c.open(1, JoinExisting())
		got := c.nodes[1].Status()
		if got.Member != added.ID {
			t.Errorf("the member has the ID %v, want the added ID %v", got.Member, added.ID)
		}
		if isLearner := got.Role == kv.LearnerRole; isLearner != learner {
			t.Errorf("role %v: learner %t, want %t", got.Role, isLearner, learner)
		}
		c.waitFor(func() error {
			_, err := c.nodes[1].Put(t.Context(), "a", "1")
			return err
		})
		c.close(1)
		c.open(1, JoinExisting()) // ignored, because the member has data
		if learner {
			// A new leader may not know yet that the learner has all entries.
			c.waitFor(func() error { return c.nodes[0].PromoteMember(t.Context(), added.ID) })
		}
		c.waitFor(func() error { // the member sets its own name
			for _, m := range c.nodes[0].machine.Members() {
				if m.Name == "" {
					return fmt.Errorf("member %v has no name", m.ID)
				}
			}
			return nil
		})
		c.close(1)
		c.dirs[1] += "-lost"
		checkRejected(t, c.tryOpen(1, JoinExisting()), "already been bootstrapped")
	})
}

// checkRejected checks that the cluster has rejected a process with an error that contains want.
func checkRejected(t *testing.T, err error, want string) {
	t.Helper()
	if kv.CodeOf(err) != kv.FailedPrecondition {
		t.Fatalf("open: %v, want code %v", err, kv.FailedPrecondition)
	}
	if !strings.Contains(err.Error(), want) {
		t.Fatalf("error %q does not contain %q", err, want)
	}
}

// tryOpen opens a member and returns an error if that fails.
func (c *testCluster) tryOpen(i int, more ...Option) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	defer cancel()
	n, err := openWith(ctx, c.dirs[i], c.options(i, more...)...)
	if err == nil {
		c.nodes[i] = n
	}
	return err
}

// TestOperatorManaged checks that a member without its data directory does not join again by
// itself.
func TestOperatorManaged(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, OperatorManaged(), ClusterToken("red"))
		c.openAll()
		c.close(2)
		c.dirs[2] += "-lost"
		checkRejected(t, c.tryOpen(2), "already been bootstrapped")
	})
}

// As in etcd, the setting for the first start does not revert an update of the peer address.
func TestOutdatedSettingKeepsTheListedAddress(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, OperatorManaged())
		c.openAll()
		c.close(2)
		c.start(2, func(cfg *Config) {
			cfg.Peers = map[string]string{c.name(2): "192.0.2.1:2380"}
			cfg.ClientAddrs = []string{"192.0.2.1:2379"}
		})
		c.waitEntry(c.nodes[2].id, func(m kv.Member) bool { return slices.Contains(m.ClientAddrs, "192.0.2.1:2379") })
		if got, want := c.nodes[0].listedAddrs(c.nodes[2].id), c.peers[c.name(2)]; !slices.Equal(got, []string{want}) {
			t.Errorf("the list has the peer addresses %v, want %s", got, want)
		}
	})
}

// reopenableListener is a listener with the method Again that [Config.reopenListener] calls.
type reopenableListener struct {
	net.Listener
	calls *int
}

func (l reopenableListener) Again() (net.Listener, error) {
	*l.calls++
	return net.Listen("tcp", l.Addr().String())
}

// TestJoinAfterBootstrap checks that members of the initial list can start after a majority has
// formed the cluster. They must listen on the address of the configured listener, which the first
// attempt has closed.
func TestJoinAfterBootstrap(t *testing.T) {
	need.Long(t)
	t.Parallel()
	c := newTestClusterOn(t, realNetwork{t}, 5, slowElections(), OperatorManaged())
	var group sync.WaitGroup
	for i := range 3 {
		group.Go(func() { c.start(i) })
	}
	group.Wait()
	calls := 0
	for i, wrap := range []func(net.Listener) net.Listener{
		func(l net.Listener) net.Listener { return l },
		func(l net.Listener) net.Listener { return reopenableListener{l, &calls} },
	} {
		l, err := net.Listen("tcp", c.peers[c.name(3+i)])
		if err != nil {
			t.Fatal(err)
		}
		c.open(3+i, Peers("", c.peers), PeerListener(wrap(l)))
	}
	if calls != 1 {
		t.Errorf("%d calls of the method Again, want 1", calls)
	}
}

// TestJoinAfterRemovalOfInterruptedJoin starts a member that has crashed before it saved its
// admission, and that the cluster has removed since then.
func TestJoinAfterRemovalOfInterruptedJoin(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1)
		c.openAll()
		addr, dir := c.net.newAddr(), t.TempDir()
		admitted := kv.Member{ID: 7, Name: "n2", PeerAddrs: []string{addr}, Learner: true}
		if _, err := c.nodes[0].admitMember(t.Context(), joinRequest{admitted}); err != nil {
			t.Fatal(err)
		}
		if err := c.nodes[0].RemoveMember(t.Context(), admitted.ID); err != nil {
			t.Fatal(err)
		}
		if err := memberfile.Save(vfs.OS(), dir, memberfile.File{ID: uint64(admitted.ID), Name: admitted.Name}); err != nil {
			t.Fatal(err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		n, err := openWith(ctx, dir, Name("n2"), Peers(addr, map[string]string{"n1": c.peers["n1"], "n2": addr}), c.net.attach)
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		if err := n.Ready(ctx); err != nil || n.id == admitted.ID {
			t.Errorf("the member runs with the ID %v (error: %v), want a new ID", n.id, err)
		}
	})
}

// TestJoinExistingWithoutPeers checks that a member cannot join a cluster if its list contains no
// other member.
func TestJoinExistingWithoutPeers(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = openWith(t.Context(), t.TempDir(), JoinExisting(), PeerListener(l), Peers("", map[string]string{"n1": l.Addr().String()}))
	if kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("open: %v, want code %v", err, kv.InvalidArgument)
	}
}

func TestCanceledJoinReturnsTheCause(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	checkErr(t, "call", n.callAny(ctx, func(string) error { return errStarting }, nil), context.Canceled)
}

func TestJoinFirstAsksTheProcessThatHasAnswered(t *testing.T) {
	t.Parallel()
	n := &Node{cfg: Config{Name: "new", Peers: map[string]string{"gone": "gone:2380"}}}
	var asked []string
	ask := func(addr string) error {
		asked = append(asked, addr)
		return nil
	}
	checkErr(t, "call", n.callAny(t.Context(), ask, []string{"answered:2380"}), nil)
	if len(asked) != 1 || asked[0] != "answered:2380" {
		t.Errorf("asked %q, want only the process that has answered", asked)
	}
}
