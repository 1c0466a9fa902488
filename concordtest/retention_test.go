package concordtest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// checkRetention writes a value of 1 KiB each second, for three times the retention. After each
// write, the oldest readable revision must have the age of the retention, or up to a tenth more.
func checkRetention(t *testing.T, n *concord.Node, retention time.Duration) {
	t.Helper()
	start := time.Now()
	written := map[kv.Revision]time.Time{}
	for time.Since(start) < 3*retention {
		res, err := kv.Put(t.Context(), n, "k", make([]byte, 1<<10))
		if err != nil {
			t.Fatal(err)
		}
		written[res.Revision] = time.Now()
		oldest, compacted := written[n.Status().CompactRevision]
		if !compacted {
			oldest = start
		}
		if age := time.Since(oldest); age < min(retention, time.Since(start)) || age > retention+retention/10 {
			t.Fatalf("after %v with a retention of %v, the oldest revision is %v old", time.Since(start), retention, age)
		}
		time.Sleep(time.Second)
	}
}

func startWithRetention(t *testing.T, age time.Duration, size int64) *concord.Node {
	t.Helper()
	n := concordtest.Start(t, 1).Node(0)
	if err := n.ChangeSettings(t.Context(), func(s *concord.Settings) { s.Retention, s.HistoryBytes = age, size }); err != nil {
		t.Fatal(err)
	}
	return n
}

// AutoCompaction is the option behind 'concord etcd --auto-compaction-retention'.
func TestPeriodicCompactionRunsUnderSteadyWrites(t *testing.T) {
	need.Long(t)
	for _, age := range []time.Duration{5 * time.Minute, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			checkRetention(t, concordtest.Start(t, 1, concord.AutoCompaction(concord.Compaction{Age: age})).Node(0), age)
		})
	}
}

func TestDefaultRetentionWithOneWritePerSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checkRetention(t, concordtest.Start(t, 1).Node(0), 10*time.Minute)
	})
}

// One hour of the writes has less than 4 MiB.
func TestRetentionKeepsWhatBothLimitsPermit(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		checkRetention(t, startWithRetention(t, time.Hour, 8<<20), time.Hour)
	})
}

func TestRevisionAtHalfAnHourAgo(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		n := startWithRetention(t, 24*time.Hour, 1<<30)
		for range 3600 {
			time.Sleep(time.Second)
			if _, err := n.Put(t.Context(), "k", "v"); err != nil {
				t.Fatal(err)
			}
		}
		s := n.Status()
		exact := s.Revision - 1800
		if got := n.Capabilities().RevisionAt(s.Time - 1800_000); got > exact || got < exact-90 {
			t.Errorf("got the revision %d, want %d or up to 90 less", got, exact)
		}
	})
}
