package backup

import (
	"bytes"
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

func TestFirstRevision(t *testing.T) {
	now := time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)
	clock := kv.Revision(now.UnixMicro())
	for name, c := range map[string]struct {
		plan      Plan
		old, want kv.Revision
	}{
		"no increase":                  {Plan{}, 7, 7},
		"explicit increase":            {Plan{Bump: 5}, 7, 12},
		"clock":                        {Plan{Now: now}, 7, clock},
		"backup of a restored cluster": {Plan{Now: now}, clock - 1000, clock},
		"clock behind the backup":      {Plan{Now: now}, clock, clock + fallbackBump},
		"clock that was never set":     {Plan{Now: time.Unix(30, 0)}, 7, 7 + fallbackBump},
		"clock after the year 2255":    {Plan{Now: now.AddDate(300, 0, 0)}, 7, 7 + fallbackBump},
	} {
		if got := c.plan.firstRevision(c.old); got != c.want {
			t.Errorf("%s: got revision %d, want %d", name, got, c.want)
		}
	}
}

// Members that restore the same backup with the same plan have the same state.
func TestMembersAgreeOnRevision(t *testing.T) {
	data := emptyBackup(t)
	plan := Plan{Cluster: 9, Members: []kv.Member{{ID: 1, Name: "a"}, {ID: 2, Name: "b"}}, Now: time.Now()}
	var states [2]kv.Status
	for plan.Self = range states {
		r, err := Restore(filepath.Join(t.TempDir(), "data"), bytes.NewReader(data), plan)
		if err != nil {
			t.Fatal(err)
		}
		states[plan.Self] = r.Status
	}
	if a, b := states[0], states[1]; a.Revision != kv.Revision(plan.Now.UnixMicro()) || a.Revision != b.Revision || a.Hash != b.Hash {
		t.Errorf("got %+v and %+v, want equal states at the revision of the clock", a, b)
	}
}

// A second restore finishes after the first one has found the directory empty, and before it takes
// the lock.
func TestConcurrentRestores(t *testing.T) {
	data, dir := emptyBackup(t), filepath.Join(t.TempDir(), "data")
	var want map[string]string
	fsys := failingFS{vfs.OS(), func() (err error) {
		if want == nil {
			_, err = Restore(dir, bytes.NewReader(data), Plan{})
			want = readTree(t, dir)
		}
		return err
	}}
	if _, err := restoreState(fsys, dir, loader(data), Plan{}); err == nil || !strings.Contains(err.Error(), "is not empty") {
		t.Errorf("got %v, want an error because the directory is not empty", err)
	}
	if !maps.Equal(readTree(t, dir), want) {
		t.Error("the data of the restore that finished first have changed")
	}
}
