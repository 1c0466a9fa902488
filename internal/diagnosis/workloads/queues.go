package workloads

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

const listJobs = "concord queue ls"

// notableJobs contains the entries of the jobs that the findings about a queue describe.
type notableJobs struct {
	oldestRunning, mostAttempted, newestDead string
	claimed                                  kv.Revision // of oldestRunning
	attempts                                 int64       // of mostAttempted
}

func (j *notableJobs) add(kind, entry string, k *kv.KeyValue) {
	_, deliveries := queuekey.ParseEntry(entry)
	attempts := deliveries + k.Version - 1
	isOldest := j.claimed == 0 || k.CreateRevision < j.claimed
	switch {
	case kind == queuekey.Claims && k.Lease != 0 && isOldest:
		j.oldestRunning, j.claimed = entry, k.CreateRevision
	case kind == queuekey.Jobs && attempts > j.attempts:
		j.mostAttempted, j.attempts = entry, attempts
	case kind == queuekey.Dead:
		j.newestDead = entry
	}
}

func (e *examination) checkFailedJobs(ctx context.Context, q coord.QueueInfo, jobs notableJobs) {
	const minFailures = 5
	entry := jobs.newestDead
	switch {
	case jobs.attempts > minFailures && e.age("failing", q.Name) >= shortWait: // the last attempt may still run
		entry = jobs.mostAttempted
		e.add(kinds.Queue, q.Name, q.Name+"/", "see the reasons; then repair the worker, or remove an invalid job",
			"jobs of the queue %q keep failing: %d being retried, with up to %d attempts; %d dead", q.Name, q.Failed, jobs.attempts, q.Dead)
		e.findings[len(e.findings)-1].Cause = cause.Retries
		e.addCommand(listJobs, q.Name)
		e.addCommand("concord queue rm", q.Name, "ID")
	case q.Dead > 0:
		e.add(kinds.Queue, q.Name, q.Name+"/", "see the reasons, repair the worker, and then repeat the jobs",
			"jobs of the queue %q have failed for good: %d dead, %d waiting", q.Name, q.Dead, q.Waiting)
		e.addCommand(listJobs, q.Name)
		e.addCommand("concord queue retry --all", q.Name)
	default:
		return
	}
	id, _ := queuekey.ParseEntry(entry)
	reason, _ := kv.Get(ctx, e.store, q.Name+queuekey.Dead+entry+queuekey.Reason, kv.Strong) // it can be missing
	e.setDetail("job %s: %.500s", id, cmp.Or(string(reason.Value), "no stored reason, as after the crash of a worker"))
}

func (e *examination) checkWaitingJobs(ctx context.Context, q coord.QueueInfo, jobs notableJobs) {
	waited := time.Since(q.WaitingSince).Round(time.Second)
	if q.WaitingSince.IsZero() || waited < longWait {
		return
	}
	state := "has a backlog"
	var worker coord.LockInfo // a claim has some of its fields
	claim, err := kv.Get(ctx, e.store, q.Name+queuekey.Claims+jobs.oldestRunning, kv.Strong)
	if err == nil && deepjson.Unmarshal(claim.Value, &worker) == nil && !worker.Started.IsZero() {
		state += fmt.Sprintf(", and a job has been running for %v", time.Since(worker.Started).Round(time.Second))
	}
	e.add(kinds.Waiting, q.Name, q.Name+"/", "start a worker, or restart the workers that hang; the list shows the running jobs",
		"the queue %q %s: %d running, %d waiting, the oldest for %v", q.Name, state, q.Running, q.Waiting, waited)
	e.addCommand(listJobs, q.Name)
	if worker.PID != 0 {
		e.setDetail("the worker of that job is process %d on %s", worker.PID, worker.Host)
	}
}
