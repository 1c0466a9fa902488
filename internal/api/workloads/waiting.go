package workloads

import (
	"cmp"
	"strings"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// longWait is the time after which a waiting job or client is a finding.
const longWait = 45 * time.Second

func waitingJobs(queues []coord.QueueInfo) (found findings) {
	for _, q := range queues {
		waited := time.Since(q.WaitingSince).Round(time.Second)
		if q.WaitingSince.IsZero() || waited < longWait {
			continue
		}
		state, next := "has a backlog", "add workers, or restart those that hang; with its name, 'concord queue ls' shows the running jobs"
		if q.Running+q.IdleWorkers == 0 {
			state, next = "has no active worker", "start a worker, or check the name of the queue in the workers"
		}
		found.add("waiting", q.Name, q.Name+"/", next,
			"the queue %q %s: %d running, %d waiting, the oldest for %v", q.Name, state, q.Running, q.Waiting, waited)
	}
	return found
}

// blockedLocks finds the locks whose holders do not change while other clients wait.
func (e *Examiner) blockedLocks(clients []coord.LockInfo) (found findings) {
	waiters := map[string]int{}
	for _, c := range clients {
		isStandby := c.Value != "" || strings.HasSuffix(c.Name, queuekey.Waiting) // a candidate or an idle worker
		if !c.Held && !isStandby {
			waiters[c.Name]++
		}
	}
	before := e.blocking
	e.blocking = map[kv.Revision]time.Time{}
	for i, c := range clients {
		isNewestHolder := c.Held && waiters[c.Name] > 0 && !clients[i+1].Held // waiters follow the holders
		if !isNewestHolder {
			continue
		}
		e.blocking[c.Token] = cmp.Or(before[c.Token], time.Now())
		if held := time.Since(e.blocking[c.Token]); held >= longWait {
			found.add("waiting", c.Name, c.Name+"/",
				"'concord lock ls' shows the holder; if it hangs, stop its process, which releases the lock",
				"the lock %q has had the same holder (lease %x) for at least %v, with %d waiting",
				c.Name, int64(c.Lease), held.Round(time.Second), waiters[c.Name])
		}
	}
	return found
}
