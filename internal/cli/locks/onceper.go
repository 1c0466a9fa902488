package locks

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/lockkey"
	"github.com/concord-kv/concord/kv"
)

// schedule decides whether 'concord lock --once-per' runs its program.
type schedule struct {
	// key is the key that stores the last run. It is not below NAME/, because etcd clients treat each key with that
	// prefix as a holder of the lock.
	key    string
	lock   string
	period time.Duration
}

func newSchedule(name string, period time.Duration) schedule {
	return schedule{name + lockkey.LastRun, name, period}
}

// lastRun records the last run of the program, and is stored in schedule.key. Its times come from the clock of the machine that ran the
// program. Cron uses the same clock, so a difference between the clocks of the machines cancels out. The cluster time is unsuitable,
// because it stops while there is no leader.
type lastRun struct {
	Started time.Time `json:"started"`
	// Period is the start of the --once-per interval for which this run of the program counts. It is later than Started if the program was
	// started shortly before that interval.
	Period time.Time `json:"period"`
	Host   string    `json:"host,omitempty"`
}

// maxEarly limits how long before the start of its --once-per interval a program may run. It is more than an hour, because daylight saving
// time can shorten a day by one hour.
const maxEarly = 2 * time.Hour

// earliest returns the time from which the next run of the program is permitted. This is slightly before the end of the --once-per
// interval, because cron does not start programs at exact intervals. Otherwise a start that comes one second before that end would be
// skipped, and the program would miss a whole interval.
func (s schedule) earliest(last lastRun) time.Time {
	return last.Period.Add(s.period - min(s.period/10, maxEarly))
}

// next returns the record of a run of the program that starts now. If the run starts shortly before the next --once-per interval, it counts
// for that interval. Otherwise each such run would move the following intervals to an earlier time.
func (s schedule) next(last lastRun, now time.Time) lastRun {
	run := lastRun{Started: now, Period: now}
	if due := last.Period.Add(s.period); due.After(now) {
		run.Period = due
	}
	return run
}

// isDue reads the last run, and reports whether the program may run now.
func (s schedule) isDue(ctx context.Context, store kv.KV) (last lastRun, due bool, err error) {
	k, err := kv.Get(ctx, store, s.key, kv.Strong)
	switch {
	case errors.Is(err, kv.ErrKeyNotFound):
		return last, true, nil
	case err != nil:
		return last, false, s.explain(err)
	case json.Unmarshal(k.Value, &last) != nil || last.Period.IsZero():
		return last, false, clierr.WithHint(fmt.Errorf("the key %s does not contain a run of --once-per", output.Printable(k.Key)),
			"Use another name for the lock, or delete the key.")
	}
	return last, !time.Now().Before(s.earliest(last)), nil
}

// startTime is how long a client waits before it concludes that another client, which holds the lock, has really run the program. The lock
// holder records the run before it starts the program, and withdraws that record within this time if the start fails.
const startTime = time.Second

// mayBeDue reports whether the program may run now, like isDue, but for a client that does not hold the lock. Another client may hold the
// lock and have recorded that it runs the program. mayBeDue then waits briefly and checks again, because that client withdraws the record
// if its program fails to start.
func (s schedule) mayBeDue(ctx context.Context, store kv.Store) (last lastRun, due bool, err error) {
	if last, due, err = s.isDue(ctx, store); due || err != nil {
		return last, due, err
	}
	holders, err := store.Range(ctx, kv.Range{Key: []byte(s.lock + "/"), End: kv.Prefix([]byte(s.lock + "/")), CountOnly: true})
	if err != nil {
		return last, false, err
	}
	if holders.Count > 0 && !retry.Sleep(ctx, min(startTime, s.period/10)) {
		return last, false, clierr.Exit(exitInterrupted)
	}
	return s.isDue(ctx, store)
}

// store saves run in the cluster as the last run of the program. The key expires at the end of the run's --once-per interval. Otherwise a
// machine whose clock is far ahead could store a future time that prevents later runs.
func (s schedule) store(ctx context.Context, fenced kv.KV, run lastRun) (err error) {
	if ttl := time.Until(run.Period.Add(s.period)); run.Period.IsZero() || ttl < time.Millisecond {
		_, err = kv.Delete(ctx, fenced, s.key)
	} else {
		value, _ := json.Marshal(run) // never fails for these times
		_, err = kv.Put(ctx, fenced, s.key, value, kv.WithTTL(min(ttl, kv.MaxTTL)))
	}
	return s.explain(err)
}

// acquireWhileDue waits for the lock, but gives up as soon as another machine has started the program in this period.
// Otherwise, a run that lasts longer than the period would be followed at once by a second run on the waiting machine.
func (s schedule) acquireWhileDue(
	ctx context.Context, store kv.Store, acquire func(context.Context) error,
) (last lastRun, due bool, err error) {
	waiting, cancel := context.WithCancel(ctx)
	var polling sync.WaitGroup
	due = true
	polling.Go(func() {
		for retry.Sleep(waiting, min(startTime, s.period/10)) {
			// Errors are ignored here, because the call of acquire below reports them.
			if run, stillDue, err := s.mayBeDue(waiting, store); err == nil && !stillDue {
				last, due = run, false
				cancel()
			}
		}
	})
	err = acquire(waiting)
	cancel()
	polling.Wait()
	if !due {
		err = nil
	}
	return last, due, err
}

// runIfDue runs the program unless it has run in the current period. The function acquire sets h.lock.
func (h *holder) runIfDue(ctx context.Context, s kv.Store, plan schedule, acquire func(context.Context) error, program []string) error {
	last, due, err := plan.mayBeDue(ctx, s) // does not wait for the machine that runs the program
	if due || retry.Temporary(err) {
		last, due, err = plan.acquireWhileDue(ctx, s, acquire)
	}
	if due && err == nil {
		last, due, err = plan.isDue(ctx, s)
		if due {
			return h.recordAndRun(ctx, coord.Fenced(s, h.lock), plan, last, program)
		}
	}
	if h.lock != nil {
		err = errors.Join(err, h.end(ctx))
	}
	if err == nil && !h.quiet {
		fmt.Fprintf(h.env.Err, "%s: skipped, because %s started the program at %s; the next run is possible at %s\n", h.what,
			output.OrDash(output.ReplaceUnprintable(last.Host)), last.Started.Local().Format(time.DateTime),
			plan.earliest(last).Local().Format(time.DateTime))
	}
	return err
}

// recordAndRun first records in the cluster that the program has run, and then starts it, so that a crash cannot cause a second run. If the
// program does not start, recordAndRun restores the previous record, so that another machine can run the program in this --once-per
// interval.
func (h *holder) recordAndRun(ctx context.Context, fenced kv.KV, plan schedule, last lastRun, program []string) error {
	uninterrupted := context.WithoutCancel(ctx)
	h.notStarted = func() {
		limited, cancel := context.WithTimeout(uninterrupted, releaseTimeout)
		defer cancel()
		if err := plan.store(limited, fenced, last); err != nil {
			fmt.Fprintf(h.env.Err, "%s: the program has not run, but the period may be used up; delete the key %s to permit a run: %v\n",
				h.what, output.ShellQuote(plan.key), err)
		}
	}
	run := plan.next(last, time.Now().UTC())
	run.Host, _ = os.Hostname() // empty if unknown
	if err := plan.store(ctx, fenced, run); err != nil {
		if retry.Temporary(err) || ctx.Err() != nil { // the outcome is unknown
			h.notStarted()
		}
		return errors.Join(err, h.end(ctx))
	}
	return h.run(ctx, program)
}

func (s schedule) explain(err error) error {
	if errors.Is(err, kv.ErrPermissionDenied) {
		return clierr.WithHint(err, "--once-per also needs the permission to read and write the key "+output.ShellQuote(s.key)+".")
	}
	return err
}
