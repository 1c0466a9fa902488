package member

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

func TestRecoveredMemberStarts(t *testing.T) {
	t.Parallel()
	for name, interrupted := range map[string]bool{"complete": false, "interrupted after the reset of the log": true} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			n := open(t, dir)
			succeeds[kv.PutResult](t)(n.Put(t.Context(), "k", "1"))
			id := n.savedMemberFile()
			id.Left, id.RejoinAt, id.LogLost, id.DataMismatch = true, []string{"127.0.0.1:1"}, true, true
			if err := errors.Join(n.Close(), memberfile.Save(vfs.OS(), dir, id)); err != nil {
				t.Fatal(err)
			}
			succeeds[backup.Recovered](t)(backup.Recover(dir, time.Now()))
			if interrupted {
				snapshots := succeeds[[]string](t)(filepath.Glob(filepath.Join(dir, "snap", "*")))
				newest, staging := snapshots[len(snapshots)-1], filepath.Join(dir, datadir.RecoveryDir)
				err := errors.Join(os.Mkdir(staging, 0o700), os.Rename(newest, filepath.Join(staging, filepath.Base(newest))))
				if err := errors.Join(err, memberfile.Save(vfs.OS(), dir, id)); err != nil {
					t.Fatal(err)
				}
			}
			n = open(t, dir)
			checkValue(t, n, "k", "1")
			succeeds[kv.PutResult](t)(n.Put(t.Context(), "k", "2"))
		})
	}
}

func TestMemberWithDamagedSnapshotsHeals(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections(), withHealing)
		c.openAll()
		c.put(2, "k")
		c.close(2)
		for _, name := range succeeds[[]string](t)(filepath.Glob(filepath.Join(c.dirs[2], "snap", "*"))) {
			content := succeeds[[]byte](t)(os.ReadFile(name))
			content[len(content)/2] ^= 1 // in the state, which only the restore reads
			if err := os.WriteFile(name, content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		c.open(2)
		c.waitVoters(0, 1, 2)
		checkValue(t, c.nodes[2], "k", "1")
	})
}
