package stored

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// lastAtLevel1 is the last release that forms a cluster without history at the feature level 1.
const lastAtLevel1 release = "d6a10fdc"

// state is a part of the output of 'concord check --output json'.
type state struct {
	Applied  kv.Index    `json:"applied"`
	Revision kv.Revision `json:"revision"`
	Keys     int64       `json:"keys"`
	Hash     string      `json:"hash"`
}

func stateOf(s kv.Status) state {
	return state{Applied: s.Applied, Revision: s.Revision, Keys: s.Keys, Hash: fmt.Sprintf("%016x", s.Hash)}
}

// releasedState returns the state that the released program has computed for a data directory.
func releasedState(t *testing.T, dataDir string) state {
	t.Helper()
	var s state
	must(t, json.Unmarshal([]byte(readFile(t, dataDir+".json")), &s))
	return s
}

// TestReplayAtLevel1 applies a log in which tokens, keys and leases are created and expire. With
// another hash, an upgraded member would differ from its peers, and a restore would fail.
func TestReplayAtLevel1(t *testing.T) {
	forReleases(t, firstRelease, func(t *testing.T, r release, dir string) {
		dataDir := filepath.Join(dir, "log")
		want := releasedState(t, dataDir)
		status := replay(t, dataDir, want.Applied)
		equal(t, "state", stateOf(status), want)
		if lastAtLevel1.since(r) {
			equal(t, "feature level", status.ClusterLevel, 1)
		}
	})
}

// TestCheck loads the snapshot and the later log entries, at the newest level of each release.
func TestCheck(t *testing.T) {
	forReleases(t, firstRelease, func(t *testing.T, _ release, dir string) {
		dataDir := filepath.Join(dir, "data")
		report, err := backup.Check(dataDir)
		must(t, err)
		equal(t, "state", stateOf(report.Status), releasedState(t, dataDir))
	})
}

// replay applies the log up to the index last to the first snapshot, which has no data.
func replay(t *testing.T, dataDir string, last kv.Index) kv.Status {
	t.Helper()
	first, err := os.Open(filepath.Join(dataDir, "snap", "0000000000000001.snap"))
	must(t, err)
	defer first.Close()
	s, err := backup.Load(first)
	must(t, err)
	defer s.Close()
	start := wal.Position{Index: s.From.Index, Term: s.From.Term}
	entries, err := wal.EntriesAfter(vfs.OS(), filepath.Join(dataDir, "wal"), start)
	must(t, err)
	for _, entry := range entries {
		if kv.Index(entry.Index) <= last {
			must(t, s.Apply(entry))
		}
	}
	return s.Status()
}
