package machine

import (
	"fmt"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestOldestPurgeIsForgotten(t *testing.T) {
	m := newTestMachine(t).withHistory()
	for range maxPurges + 1 {
		m.put("k", "")
		m.mustApply(EncodePurge(nil, []byte("k"), nil))
	}
	m.restart()
	h := m.History()
	wantEqual(t, "revision of the forgotten purge", h.Forgotten, 2)
	for done, want := range map[uint64]int{0: maxPurges, 1: maxPurges, maxPurges: 1, maxPurges + 1: 0} {
		purges, complete := h.PurgesAfter(done)
		wantEqual(t, fmt.Sprint("purges after ", done), len(purges), want)
		wantEqual(t, fmt.Sprint("the list is complete after ", done), complete, done > 0)
	}
}

func TestHistoryListsEachPeriodOfAQuota(t *testing.T) {
	m := newTestMachine(t).withHistory()
	set, remove := quotaOf("a/", 100, 0), EncodeQuota(nil, &kv.QuotaChange{Prefix: "a/"})
	for _, command := range [][]byte{quotaOf("b/", 100, 0), set, remove, set, set, remove} {
		m.mustApply(command)
		m.put("k", "")
	}
	wantEqual(t, "periods", m.History().Quotas, []QuotaPeriod{
		{Prefix: "b/", After: 1, Last: ongoing},
		{Prefix: "a/", After: 2, Last: 3},
		{Prefix: "a/", After: 4, Last: 6},
	})
}

// No member could restore a snapshot with more than maxQuotaPeriods periods.
func TestOldestEndedQuotaPeriodsAreMerged(t *testing.T) {
	m := newTestMachine(t).withHistory()
	m.mustApply(quotaOf("a/", 100, 0))
	full := *m.History()
	for rev := kv.Revision(1); rev < maxQuotaPeriods; rev++ {
		full.Quotas = append(full.Quotas, QuotaPeriod{Prefix: "b/", After: rev, Last: rev + 1})
	}
	m.setHistory(&full)
	m.mustApply(quotaOf("c/", 100, 0))
	m.restart()
	wantEqual(t, "oldest periods", m.History().Quotas[:3], []QuotaPeriod{
		{Prefix: "a/", After: 1, Last: ongoing},
		{Prefix: "", After: 1, Last: 3},
		{Prefix: "b/", After: 3, Last: 4},
	})
}
