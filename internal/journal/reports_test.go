package journal

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestLaterFailureIsLoggedAgain(t *testing.T) {
	var log bytes.Buffer
	m := newCluster(t, 1).members[0]
	m.log = slog.New(slog.NewTextHandler(&log, nil))
	for _, now := range []kv.Time{0, 1000, 3600_000} {
		m.Expire(now)
		m.fail(errors.New("disk failure"))
	}
	wantEqual(t, "warnings", strings.Count(log.String(), "disk failure"), 2)
}

func TestDeletionsOfTheHistoryRemainInTheAudit(t *testing.T) {
	c := newCluster(t, 1)
	m := c.members[0]
	for _, name := range []string{"alice", "bob"} {
		c.author = kv.Author{Name: name, Message: "why"}
		c.txn(put("a", name))
		c.change(kv.HistoryChange{Enabled: new(false)})
		c.change(kv.HistoryChange{Enabled: new(true)})
	}
	for range 2 { // after a replay, and after a start from a snapshot
		m.Close()
		c.start(m)
		records, _ := m.records(t, kv.HistoryQuery{Audit: true, Limit: 1})
		var got []string
		for _, r := range records {
			got = append(got, r.Admin.Action+" "+r.Author.Name+" "+r.Author.Message)
		}
		wantEqual(t, "audit", got, []string{"history enable bob why", "history disable bob why", "history disable alice why"})
		c.takeSnapshot(m)
	}
}

// A read from memory would return an earlier value of the key, and report no gap.
func TestTimeInGapOfBusySeries(t *testing.T) {
	c := newCluster(t, 1)
	m := c.members[0]
	for i := range 3 {
		c.txn(heartbeat("a", fmt.Sprint(i)))
	}
	m.Flush()
	m.Shrink(0, kv.SeriesBusy)
	if rev, err := m.RevisionAtTime(t.Context(), time.UnixMilli(epoch+2000), nil, c.present()); !errors.Is(err, kv.ErrHistoryGap) {
		t.Errorf("got revision %d and %v, want a gap", rev, err)
	}
}
