package member

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

// An older copy of the whole log is valid in itself. Only the journal shows that entries are lost.
func TestJournalAheadOfLogIsDamage(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1)
		c.openAll()
		checkErr(t, "enable the history", c.nodes[0].journal.ChangeHistory(t.Context(), kv.HistoryChange{Enabled: new(true)}), nil)
		_, err := c.nodes[0].replica.Snapshot(t.Context())
		checkErr(t, "snapshot", err, nil)
		c.put(0, "k")
		c.close(0)
		log, image := filepath.Join(c.dirs[0], "wal"), filepath.Join(t.TempDir(), "image")
		checkErr(t, "copy", os.CopyFS(image, os.DirFS(log)), nil)
		c.open(0)
		copied := c.nodes[0].Status().Time
		poll.Until(t, "a write has a later cluster time", func() bool {
			c.put(0, "lost")
			return c.nodes[0].Status().Time > copied
		})
		c.close(0)
		checkErr(t, "replace", errors.Join(os.RemoveAll(log), os.Rename(image, log)), nil)
		for range 2 {
			n, err := openWith(t.Context(), c.dirs[0], c.options(0)...)
			c.nodes[0] = n
			if _, ahead := errors.AsType[*journal.AheadError](err); !ahead || kv.CodeOf(err) != kv.DataLoss {
				t.Fatalf("the start returned %v, want an AheadError with the code %v", err, kv.DataLoss)
			}
		}
		if _, err := backup.Check(c.dirs[0]); !errors.As(err, new(*journal.AheadError)) {
			t.Errorf("Check returned %v, want an AheadError", err)
		}
		preview, err := backup.Inspect(c.dirs[0])
		if err != nil || !errors.As(errors.Join(preview.Damage...), new(*journal.AheadError)) {
			t.Errorf("Inspect returned the damage %v and the error %v, want an AheadError as damage", preview.Damage, err)
		}
		_, err = backup.Salvage(c.dirs[0])
		checkErr(t, "salvage", err, nil)
		c.open(0)
		checkValue(t, c.nodes[0], "k", "1")
	})
}
