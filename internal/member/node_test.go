package member

import (
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/need"
)

// TestMain reports goroutines that still run after the tests. Probes of memberlist are ignored,
// because they end up to one second after the shutdown of memberlist.
func TestMain(m *testing.M) {
	// The tests often wait for the disk, so more tests than CPUs can run at the same time. With the
	// race detector they need so much CPU time that they would delay the tests in real time.
	if !raceEnabled {
		_ = flag.Set("test.parallel", "6")
	}
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}

// open opens a member and closes it with the test.
func open(t *testing.T, dir string, opts ...Option) *Node {
	t.Helper()
	opts = append([]Option{withTestClock, Logger(slog.New(slog.NewTextHandler(testWriter{t}, nil)))}, opts...)
	n, err := openWith(t.Context(), dir, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n
}

// openCluster opens a cluster with static membership, and waits until all members are ready.
func openCluster(t *testing.T, size int, opts ...Option) []*Node {
	t.Helper()
	c := newTestCluster(t, size, opts...)
	c.openAll()
	time.Sleep(time.Millisecond) // Otherwise the cluster time can be 0, which also means that a time is missing.
	return c.nodes
}

// openRealCluster is like openCluster, but for tests in real time. Package kvtest needs it, because
// a test in virtual time cannot have subtests.
func openRealCluster(t *testing.T, size int) []*Node {
	t.Helper()
	c := newTestClusterOn(t, realNetwork{t}, size, slowElections())
	c.openAll()
	return c.nodes
}

// testWriter writes the log output of a member to the log of the test.
type testWriter struct{ t *testing.T }

func (w testWriter) Write(b []byte) (int, error) {
	w.t.Logf("%s", b)
	return len(b), nil
}

func TestPutSurvivesReopening(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ctx := t.Context()
	n := open(t, dir)
	put, err := n.Put(ctx, "greeting", "hello")
	if err != nil {
		t.Fatal(err)
	}
	if put.Revision != 2 {
		t.Fatalf("revision of the first put: %d, want 2", put.Revision)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Put(ctx, "a", "b"); kv.CodeOf(err) != kv.Unavailable {
		t.Fatalf("put after Close: %v, want code %v", err, kv.Unavailable)
	}
	n = open(t, dir)
	checkValue(t, n, "greeting", "hello")
}

// checkValue compares the value of a key with want. The read is linearizable.
func checkValue(t *testing.T, n *Node, key, want string) {
	t.Helper()
	got, err := n.Get(t.Context(), key, kv.Strong)
	if err != nil {
		t.Errorf("get %q from member %s: %v", key, n.cfg.Name, err)
	} else if string(got.Value) != want {
		t.Errorf("member %s returns the value %q for key %q, want %q", n.cfg.Name, got.Value, key, want)
	}
}

func TestSingleMemberIsAStore(t *testing.T) {
	t.Parallel()
	kvtest.Run(t, func(t *testing.T) kv.Store { return open(t, t.TempDir()) }, kvtest.Options{})
}

func TestEveryMemberIsAStore(t *testing.T) {
	need.Long(t)
	t.Parallel()
	kvtest.Run(t, func(t *testing.T) kv.Store {
		t.Parallel() // most of the time is waiting for elections
		return openRealCluster(t, 3)[1]
	}, kvtest.Options{})
}

// TestRejoinReplacesDamagedData checks that a member does not start if its log is damaged or if a
// part of its data directory is missing. With Rejoin it copies the data from the other members and
// becomes a voter again.
func TestRejoinReplacesDamagedData(t *testing.T) {
	need.Long(t)
	t.Parallel()
	remove := func(part string) func(*testCluster, int) {
		return func(c *testCluster, i int) {
			if err := os.RemoveAll(filepath.Join(c.dirs[i], part)); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	for part, damage := range map[string]func(*testCluster, int){
		".wal": (*testCluster).damageLog, "wal directory": remove("wal"), "snap directory": remove("snap"),
	} {
		t.Run(part, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				testRejoin(t, part, damage)
			})
		})
	}
}

// testRejoin damages the data directory of a member. The error must name the damaged part.
func testRejoin(t *testing.T, part string, damage func(*testCluster, int)) {
	c := newTestCluster(t, 3)
	c.openAll()
	ctx := t.Context()
	if _, err := c.nodes[0].Put(ctx, "a", "1"); err != nil {
		t.Fatal(err)
	}
	checkValue(t, c.nodes[2], "a", "1") // ensures that the log of this member has entries
	c.close(2)
	damage(c, 2)
	_, err := openWith(ctx, c.dirs[2], c.options(2)...)
	if kv.CodeOf(err) != kv.DataLoss {
		t.Fatalf("open a damaged data directory: %v, want code %v", err, kv.DataLoss)
	}
	for _, want := range []string{part, "rejoin"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("error %q does not contain %q", err, want)
		}
	}
	c.open(2, Rejoin())
	c.waitVoters(0, 1, 2)
	checkValue(t, c.nodes[2], "a", "1")
}

// TestMemberStopsAfterLostEntries checks that a member stops if its disk has lost entries that were
// synced. It must not vote, and it copies the data from the other members when it is opened with
// Rejoin. The test simulates the loss with an old copy of the data directory.
func TestMemberStopsAfterLostEntries(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.openAll()
		i := 0
		if st := c.nodes[0].Status(); st.Leader == st.Member {
			i = 1
		}
		c.close(i)
		older := filepath.Join(t.TempDir(), "older")
		if err := os.CopyFS(older, os.DirFS(c.dirs[i])); err != nil {
			t.Fatal(err)
		}
		c.open(i)
		if _, err := c.nodes[i].Put(t.Context(), "a", "1"); err != nil {
			t.Fatal(err)
		}
		c.close(i)
		c.dirs[i] = older
		c.start(i)
		n := c.nodes[i]
		c.nodes[i] = nil
		select {
		case <-n.Done():
		case <-time.After(time.Minute):
			t.Error("the member still runs after one minute")
		}
		if err := n.Err(); kv.CodeOf(err) != kv.DataLoss {
			t.Errorf("error of the member: %v, want code %v", err, kv.DataLoss)
		} else if !strings.Contains(err.Error(), "--rejoin") {
			t.Errorf("error %q does not contain the next step --rejoin", err)
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
		c.open(i, Rejoin())
		checkValue(t, c.nodes[i], "a", "1")
	})
}

// TestLeaderReadsSetting checks that exactly one member has a read lease while the cluster setting
// for leader reads is on, also after a restart of all members.
func TestLeaderReadsSetting(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.openAll()
		ctx := t.Context()
		leases := func() int {
			n := 0
			for _, node := range c.nodes {
				if node.replica.LeaderRead() {
					n++
				}
			}
			return n
		}
		wait := func(want int) {
			t.Helper()
			c.waitFor(func() error {
				if n := leases(); n != want {
					return fmt.Errorf("%d members have a read lease, want %d", n, want)
				}
				return nil
			})
		}
		if got := leases(); got != 0 {
			t.Fatalf("%d members have a read lease before the setting is on, want 0", got)
		}
		s := c.nodes[1].Settings()
		s.LeaderReads = true
		if err := c.nodes[1].SetSettings(ctx, s); err != nil {
			t.Fatal(err)
		}
		wait(1)
		for i, node := range c.nodes {
			want := fmt.Sprint(i)
			if _, err := node.Put(ctx, "k", want); err != nil {
				t.Fatal(err)
			}
			k, err := node.Get(ctx, "k", kv.Leader)
			if err != nil {
				t.Fatalf("leader read on member %d: %v", i, err)
			}
			if string(k.Value) != want {
				t.Fatalf("leader read on member %d: value %q, want %q", i, k.Value, want)
			}
		}
		for i := range c.nodes {
			c.close(i)
		}
		c.openAll()
		wait(1)
		s.LeaderReads = false
		if err := c.nodes[0].SetSettings(ctx, s); err != nil {
			t.Fatal(err)
		}
		wait(0)
	})
}
