package journal

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

// TestTimesUnderWrongClock writes in three phases, and the clock is wrong in the second. It asks
// for the time shortly after each write. A correct clock must give all answers, also across
// outages.
func TestTimesUnderWrongClock(t *testing.T) {
	const minute, hour, perPhase = 60_000, 3600_000, 20
	for _, skew := range []int64{0, minute - epoch, -8 * hour, -3 * minute, 3 * minute, 8 * hour, 365 * 24 * hour} {
		for _, outage := range []int64{0, 20 * hour} {
			t.Run(fmt.Sprintf("skew=%d,outage=%d", skew, outage), func(t *testing.T) {
				c, random := newCluster(t, 1), rand.New(rand.NewPCG(1, 2))
				c.states = nil
				written := map[kv.Revision]time.Time{}
				for _, c.skew = range []int64{0, skew, 0} {
					for range perPhase {
						c.now += random.Int64N(5 * minute)
						write := []func(key, value string) kv.Op{put, heartbeat}[random.IntN(2)]
						c.txn(write(fmt.Sprint(c.now), noise(random, 20_000)))
						written[c.revision()] = c.present().Wall
					}
				}
				c.outages += outage
				c.txn(put("after", "the outage"))
				written[c.revision()] = c.present().Wall

				for want, at := range written {
					got, err := c.members[0].RevisionAtTime(t.Context(), at, nil, c.present())
					afterCorrection := want > 2*perPhase+1 && outage == 0
					beforeJumpAhead := want <= perPhase && skew > 0
					mayFail := skew != 0 && !afterCorrection && !beforeJumpAhead && want != c.revision()
					refused := mayFail && kv.CodeOf(err) == kv.FailedPrecondition
					if !refused && (got != want || err != nil) {
						t.Errorf("got revision %d and the error %v, want %d", got, err, want)
					}
				}
			})
		}
	}
}

func TestAuditUnderWrongClock(t *testing.T) {
	for _, skew := range []int64{0, -3600_000} {
		c := newCluster(t, 1)
		c.txn(put("a", "1"))
		c.now += 600_000
		since := c.present().Wall
		c.skew = skew
		c.change(kv.HistoryChange{AddExclude: []string{"b/"}})
		err := c.members[0].CheckAuditBefore(t.Context(), since, c.present())
		if (err != nil) != (skew != 0) {
			t.Errorf("clock off by %d ms: got the error %v", skew, err)
		}
	}
}
