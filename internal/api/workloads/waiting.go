package workloads

import (
	"time"

	"github.com/concord-kv/concord/coord"
)

// longWait is the time after which a waiting job is a finding.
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
