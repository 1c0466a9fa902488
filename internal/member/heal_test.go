package member

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/member/lifecycle"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

func withHealing(c *Config) { c.Heal = true }

func (c *testCluster) waitStatus(i int, want string) {
	c.t.Helper()
	c.waitFor(func() error {
		o, err := c.nodes[i].Overview(c.t.Context())
		if got := fmt.Sprint(o.Health()); !strings.Contains(got, want) {
			return fmt.Errorf("status %s (%v), want %q", got, err, want)
		}
		return nil
	})
}

func (c *testCluster) refusesStart(i int, want string) {
	c.t.Helper()
	n, err := openWith(c.t.Context(), c.dirs[i], c.options(i)...)
	c.nodes[i] = n
	if !strings.Contains(fmt.Sprint(err), want) {
		c.t.Fatalf("open: %v, want %q", err, want)
	}
}

func TestDamagedMemberHealsOnce(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections(), withHealing)
		c.openAll()
		c.put(2, "k")
		c.close(2)
		c.damageLog(2)
		c.open(2)
		c.waitVoters(0, 1, 2)
		checkValue(t, c.nodes[2], "k", "1")
		c.waitStatus(0, "n3: it replaced its damaged data")
		c.waitStatus(0, ".wal is damaged at byte")
		c.close(2)
		c.damageLog(2)
		c.refusesStart(2, "twice in a day")
		c.waitStatus(0, "is damaged at byte")
	})
}

func TestNewMemberHealsItsIdentity(t *testing.T) {
	need.That(t, runtime.GOOS == "linux", "a file system that exchanges files")
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections(), withHealing)
		c.openAll()
		c.put(2, "k")
		c.close(2)
		checkErr(t, "damage", os.Truncate(filepath.Join(c.dirs[2], "member.json"), 0), nil)
		c.open(2)
		checkValue(t, c.nodes[2], "k", "1")
	})
}

func TestMemberWithoutIdentityTellsWhy(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections(), withHealing)
		c.openAll()
		c.close(2)
		files, _ := filepath.Glob(filepath.Join(c.dirs[2], "member.json*"))
		for _, file := range files {
			checkErr(t, "delete", os.Remove(file), nil)
		}
		c.refusesStart(2, "but no member.json")
		c.waitStatus(0, "but no member.json")
	})
}

func TestHealingKeepsDataThatMayBeNeeded(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections(), withHealing)
		c.openAll()
		c.put(2, "k")
		c.close(2)
		c.damageLog(2)
		c.close(1)
		c.refusesStart(2, "no other member with a leader")
	})
}

func TestHealingIsRefusedForOtherData(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.openAll()
		c.put(0, "k")
		n, cluster, id := c.nodes[0], c.nodes[0].machine.Cluster(), c.nodes[2].id
		poll.Until(t, "the ID of a running member counts as a copy", func() bool {
			r, _ := n.healing.ServeFailure(t.Context(), lifecycle.FailureRequest{Cluster: cluster, Member: id})
			return r.Copy
		})
		c.close(2)
		c.put(0, "k")
		for name, r := range map[string]lifecycle.FailureRequest{
			"newer entry":   {Cluster: cluster, Member: id, Committed: &wal.Position{Index: 1000}},
			"other entry":   {Cluster: cluster, Member: id, Committed: &wal.Position{Index: 2, Term: 1000}},
			"other cluster": {Cluster: cluster + 1, Member: id, Committed: new(wal.Position)},
			"recovered":     {Cluster: cluster, Member: id, Committed: new(wal.Position), Recovery: 1},
			"no member":     {Cluster: cluster, Member: id + 1, Committed: new(wal.Position)},
		} {
			if _, err := n.healing.ServeFailure(t.Context(), r); kv.CodeOf(err) != kv.FailedPrecondition {
				t.Errorf("%s: %v, want a refusal", name, err)
			}
		}
	})
}

func TestRunningMemberRepairsItsFiles(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1, Timing(5*time.Millisecond, 25*time.Millisecond))
		c.openAll()
		c.put(0, "k")
		dir := c.dirs[0]
		snapshot := filepath.Join(dir, "snap", "0000000000000001.snap")
		checkErr(t, "damage", errors.Join(os.Truncate(snapshot, 10), os.Truncate(filepath.Join(dir, "member.json"), 10)), nil)
		c.damageLog(0)
		poll.Until(t, "the damaged files are gone", func() bool {
			_, damage := wal.Verify(vfs.OS(), filepath.Join(dir, "wal"))
			_, err := os.Stat(snapshot)
			return damage == nil && errors.Is(err, fs.ErrNotExist)
		})
		c.put(0, "later")
		c.close(0)
		c.open(0)
		checkValue(t, c.nodes[0], "k", "1")
		checkValue(t, c.nodes[0], "later", "1")
	})
}

func TestRunningMemberReplacesDeletedLogFiles(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1, fastElections())
		c.openAll()
		c.put(0, "k")
		dir := filepath.Join(c.dirs[0], "wal")
		files, _ := filepath.Glob(filepath.Join(dir, "*"))
		for _, path := range files {
			_ = os.Remove(path) // the member can have renamed it
		}
		poll.Until(t, "the log is complete", func() bool { return !c.nodes[0].wal.Detached(dir) && !c.nodes[0].wal.Damaged() })
		c.put(0, "later")
		c.close(0)
		c.open(0)
		checkValue(t, c.nodes[0], "k", "1")
		checkValue(t, c.nodes[0], "later", "1")
	})
}

func TestCopyOfRunningMemberDoesNotStart(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		spare := newTestClusterOn(t, c.net, 1)
		c.openAll()
		c.close(2)
		image := filepath.Join(t.TempDir(), "image")
		checkErr(t, "copy", os.CopyFS(image, os.DirFS(c.dirs[2])), nil)
		c.open(2)
		peers := maps.Clone(c.peers)
		peers["n3"] = spare.peers["n1"]
		n, err := openWith(t.Context(), image, Name("n3"), Peers(peers["n3"], peers), c.net.attach)
		spare.nodes[0] = n
		checkErr(t, "open", err, errCopy)
		c.put(2, "k")
	})
}

func TestVoterWithoutDirectoryEnds(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections())
		c.openAll()
		checkErr(t, "move", os.Rename(c.dirs[0], c.dirs[0]+".moved"), nil)
		c.waitStatus(1, "survives 0 failures")
		poll.Until(t, "the member ends", func() bool { return kv.CodeOf(c.nodes[0].Err()) == kv.DataLoss })
	})
}

func TestLostDirectoryIsNamedWithoutALeader(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 2, fastElections())
		c.openAll()
		c.close(1)
		checkErr(t, "move", os.Rename(c.dirs[0], c.dirs[0]+".moved"), nil)
		poll.Until(t, "there is no leader", func() bool { return c.nodes[0].replica.Status().Leaderless })
		c.waitStatus(0, "n1 has lost its data directory")
	})
}

func TestLastCopyWithoutDirectoryStaysReadable(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1, fastElections())
		c.openAll()
		c.put(0, "k")
		checkErr(t, "move", os.Rename(c.dirs[0], c.dirs[0]+".moved"), nil)
		c.waitStatus(0, "n1 has lost its data directory")
		_, err := c.nodes[0].Put(t.Context(), "k", "2")
		checkErr(t, "put", err, kv.ErrNoLeader)
		checkValue(t, c.nodes[0], "k", "1")
		checkErr(t, "move back", os.Rename(c.dirs[0]+".moved", c.dirs[0]), nil)
		c.put(0, "k")
	})
}

// loseWrites returns a cluster in which only the stopped member n1 has the committed key "lost".
func loseWrites(t *testing.T) *testCluster {
	c := newTestCluster(t, 3)
	c.openAll()
	c.close(2)
	image := filepath.Join(t.TempDir(), "image")
	checkErr(t, "copy", os.CopyFS(image, os.DirFS(c.dirs[2])), nil)
	c.open(2)
	// The second member must know the term of the lost entries. Only the hash distinguishes two
	// histories with equal terms.
	c.waitFor(func() error { return c.nodes[0].MoveLeader(t.Context(), c.nodes[0].id) })
	c.put(1, "common")
	c.close(1)
	c.put(0, "lost")
	c.put(0, "saves the commit index")
	c.close(2)
	c.close(0)
	c.dirs[2] = image
	c.start(1)
	c.open(2)
	c.put(1, "other")
	return c
}

func TestLostWritesAreReportedAsLoss(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := loseWrites(t)
		c.start(0)
		c.waitStatus(1, "n1: acknowledged writes were lost")
	})
}

func TestMissingPeersAreNamed(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 2)
		c.openAll()
		c.close(0)
		c.start(0, func(c *Config) { c.Peers, c.PeerAddr, c.PeerListener = nil, "", nil })
		poll.Until(t, "the advice names the flag", func() bool { return strings.Contains(c.nodes[0].Conditions()[0].Next, "--peers") })
	})
}

func TestRunningMemberNoticesAnOverwrittenLog(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1)
		c.openAll()
		files, _ := filepath.Glob(filepath.Join(c.dirs[0], "wal", "*"))
		old, err := os.ReadFile(files[0])
		c.put(0, "k")
		if err := errors.Join(err, os.WriteFile(files[0], old, 0o600), os.RemoveAll(filepath.Join(c.dirs[0], "snap"))); err != nil {
			t.Fatal(err)
		}
		c.put(0, "after the gap")
		c.nodes[0].wal.Overwritten(filepath.Dir(files[0]))
		if _, err := os.Stat(files[0]); err == nil && !c.nodes[0].wal.Damaged() {
			t.Error("the log has not noticed the copy")
		}
		poll.Until(t, "the log is complete", func() bool { return !c.nodes[0].wal.Damaged() })
		if err := os.RemoveAll(filepath.Join(c.dirs[0], "snap")); err != nil {
			t.Fatal(err)
		}
		c.put(0, "later")
		c.close(0)
		c.open(0)
		checkValue(t, c.nodes[0], "k", "1")
	})
}

func TestCleanStopReplacesEmptiedSnapshots(t *testing.T) { emptyAndStop(t, "snap") }

func TestCleanStopReplacesAnEmptiedLog(t *testing.T) { emptyAndStop(t, "wal") }

func emptyAndStop(t *testing.T, kind string) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1)
		c.openAll()
		c.put(0, "k")
		files, _ := filepath.Glob(filepath.Join(c.dirs[0], kind, "*."+kind))
		if len(files) == 0 {
			t.Fatal("no file")
		}
		for _, file := range files {
			if err := os.WriteFile(file, make([]byte, 1<<16), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		c.put(0, "later")
		c.close(0)
		c.open(0)
		checkValue(t, c.nodes[0], "k", "1")
	})
}

func TestDamagedMemberWithoutHealingTellsWhy(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections())
		c.openAll()
		c.put(2, "k")
		c.close(2)
		c.damageLog(2)
		c.refusesStart(2, "is damaged at byte")
		c.waitStatus(0, "is damaged at byte")
	})
}
