package member

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

// TestAutoCompaction checks the compaction policies of etcd, which replace the cluster settings.
func TestAutoCompaction(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n := open(t, t.TempDir(), AutoCompaction(Compaction{Age: time.Second}))
		if err := n.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		deadline := time.Now().Add(30 * time.Second)
		for n.Status().CompactRevision == 0 {
			if _, err := n.Put(t.Context(), "a", "1"); err != nil {
				t.Fatal(err)
			}
			if time.Now().After(deadline) {
				t.Fatal("no compaction within 30 seconds")
			}
			time.Sleep(10 * time.Millisecond)
		}
		latest := n.Status().Revision
		for policy, want := range map[Compaction]kv.Revision{{Revisions: 3}: latest - 3, {Revisions: 1 << 40}: 0} {
			if got := (configuredHistory{n.machine, policy}).RevisionAt(1 << 60); got != want {
				t.Errorf("policy %+v at revision %d: compaction at %d, want %d", policy, latest, got, want)
			}
		}
	})
}

// TestAutoCompactionOff checks that an empty policy turns compaction off.
func TestAutoCompactionOff(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir(), AutoCompaction(Compaction{}))
	if n.compactor(leader{n}) != nil {
		t.Error("the member has a compactor, want none")
	}
}
