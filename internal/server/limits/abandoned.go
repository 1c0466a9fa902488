package limits

import (
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/keys/wiring"
)

// abandonedShare is the ratio of all requests of a caller to its abandoned ones at which these are
// a finding. A healthy program cancels some requests too.
const abandonedShare = 10

// countAbandoned counts a request whose client has stopped waiting after the given time. Do not
// call it for a request that waits on purpose, such as one for a lock.
func (l *Limits) countAbandoned(s sender, waited time.Duration) {
	requests, caller := s.requests.Load(), s.describe()
	l.episodes.add(wiring.AbandonedRequests, s.name, "", int64(waited), func(e *episode) bool {
		// Each abandoned request raises the excess, and each other request lowers it. Its bounds
		// keep the distant past from hiding or prolonging a problem.
		e.excess = min(max(0, e.excess+abandonedShare-(requests-e.requests)), 100*abandonedShare)
		e.requests = requests
		if e.excess == 0 {
			e.seconds = 1
		}
		e.format = func(count int64) string {
			return fmt.Sprintf("%s has stopped waiting for %d requests before their response, after %v on average",
				caller, count, time.Duration(e.sum/count).Round(100*time.Microsecond))
		}
		e.Next = "give the program a longer timeout; its writes may still take effect, and 'concord top' shows the latency"
		return e.persists()
	})
}
