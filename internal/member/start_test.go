package member

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

func removeFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		checkErr(t, "delete", os.RemoveAll(filepath.Join(dir, name)), nil)
	}
}

// staysDown checks that a member refuses each of several starts, as under a supervisor.
func (c *testCluster) staysDown(i int, more ...Option) {
	c.t.Helper()
	for attempt := range 3 {
		if err := c.tryOpen(i, more...); kv.CodeOf(err) != kv.DataLoss {
			c.t.Fatalf("start %d: %v, want code %v", attempt+1, err, kv.DataLoss)
		}
	}
}

// A member that has detected the loss of acknowledged entries must not vote again, also without
// that leader.
func TestKnownLossIsRemembered(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		const leader, loser, outdated = 0, 1, 2
		c := newTestCluster(t, 3)
		c.openAll()
		c.lead(leader)
		c.close(loser)
		image := filepath.Join(t.TempDir(), "image")
		checkErr(t, "copy", os.CopyFS(image, os.DirFS(c.dirs[loser])), nil)
		c.open(loser)
		c.put(loser, "acknowledged")
		c.put(loser, "proves that the first is stored")
		c.kill(loser)
		c.dirs[loser] = image
		c.start(loser)
		poll.Until(t, "the member detects the loss", func() bool { return errors.Is(c.nodes[loser].Err(), ErrLostEntries) })
		c.close(loser)
		c.kill(leader)

		c.staysDown(loser)
		if err := c.tryOpen(loser); errors.Is(err, ErrLostEntries) {
			t.Errorf("%v makes a program repeat a start that cannot succeed", err)
		}
		c.staysDown(loser, withHealing, Timing(time.Millisecond, 5*time.Millisecond))
		c.open(leader)
		c.waitReady(outdated)
		c.open(loser, withHealing)
		checkValue(t, c.nodes[loser], "acknowledged", "1")
	})
}

// member.json remains, but the log and the snapshots are gone.
func TestVoterWithoutLogAndSnapshots(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.openAll()
		c.put(1, "acknowledged")
		old := c.nodes[1].id
		c.kill(1)
		removeFiles(t, c.dirs[1], "wal", "snap")
		c.staysDown(1)
		c.put(0, "needs a leader")
		c.open(1, withHealing)
		if c.nodes[1].id == old {
			t.Error("the member runs with its old ID")
		}
		checkValue(t, c.nodes[1], "acknowledged", "1")
	})
}

// A member that has no data yet differs from one that has lost its log.
func TestJoinedMemberHasALog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := &Node{cfg: Config{Dir: dir}}
	n.cfg.Hooks.Files = vfs.OS()
	checkErr(t, "save", n.saveJoined(memberfile.File{ID: 1, ClusterID: 2, Name: "n1"}), nil)
	opened, err := openWith(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	checkErr(t, "close", opened.Close(), nil)
}

func TestUsedDirectoryNeverLooksNew(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string][]string{
		"only the log remains":               {"member.json.tmp", "snap", "history"},
		"only the previous identity remains": {"wal", "snap", "history"},
	} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := newTestCluster(t, 1)
				c.openAll()
				c.close(0)
				identity := filepath.Join(c.dirs[0], memberfile.Name)
				checkErr(t, "rename", os.Rename(identity, identity+".tmp"), nil)
				removeFiles(t, c.dirs[0], remove...)
				c.staysDown(0)
			})
		})
	}
	dir := t.TempDir()
	checkErr(t, "save", memberfile.Save(vfs.OS(), dir, memberfile.File{ID: 1, JoinOnly: true}), nil)
	if n, err := openWith(t.Context(), dir); err == nil {
		t.Errorf("a member that has discarded its data has formed a cluster (close: %v)", n.Close())
	}
}

func TestOnlyTheNewestAutomaticCopyStays(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		f := newDiscoveryCluster(t, 2, 1)
		f.open(0)
		f.open(1)
		dir := f.nodes[1].cfg.Dir
		application := filepath.Join(dir, "app.db")
		checkErr(t, "write", os.WriteFile(application, nil, 0o600), nil)
		joinAgain := func(more ...Option) {
			checkErr(t, "leave", f.nodes[1].Leave(t.Context()), nil)
			f.close(1)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			n, err := f.tryOpen(ctx, 1, more...)
			if err != nil {
				t.Fatal(err)
			}
			f.nodes[1] = n
			checkErr(t, "ready", n.Ready(ctx), nil)
		}
		joinAgain(Rejoin())
		joinAgain()
		joinAgain()
		poll.Until(t, "the requested copy and the newest automatic one remain", func() bool {
			copies, _ := filepath.Glob(dir + ".aside-*")
			return slices.Equal(copies, []string{dir + ".aside-1", dir + ".aside-3"})
		})
		if _, err := os.Stat(application); err != nil {
			t.Errorf("the file of the application was moved: %v", err)
		}
	})
}
