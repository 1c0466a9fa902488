package core

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/test/harness/fakereplica"
)

func TestStartCommitsAllChangesButTheLast(t *testing.T) {
	for name, tc := range map[string]struct {
		entries      string // from index 2: c is a configuration change, and a dot a large normal entry
		stored, want uint64
	}{
		"no change":                {"...", 2, 2},
		"one change":               {".c.", 1, 1},
		"joint change":             {".cc", 1, 3},
		"three changes, far apart": {"c...c...c.", 1, 6},
		"first change committed":   {"c..c", 3, 3},
		"all committed":            {"cc.", 4, 4},
	} {
		t.Run(name, func(t *testing.T) {
			batch := raftlog.Batch{State: raftlog.HardState{Term: 1, Commit: tc.stored}}
			for i, kind := range tc.entries {
				e := raftlog.Entry{Index: uint64(i) + 2, Term: 1, Data: make([]byte, 600<<10)}
				if kind == 'c' {
					e.Type, e.Data = uint8(raftpb.EntryConfChangeV2), nil
				}
				batch.Entries = append(batch.Entries, e)
			}
			log := fakereplica.NewLog()
			if err := log.Append(firstBatch, batch); err != nil {
				t.Fatal(err)
			}
			storage, err := newStorage(log, SnapshotInfo{Index: 1, Term: 1}, 0)
			if err != nil {
				t.Fatal(err)
			}
			if state, _, err := storage.InitialState(); err != nil || state.GetCommit() != tc.want {
				t.Errorf("commit index %d (%v), want %d", state.GetCommit(), err, tc.want)
			}
		})
	}
}
