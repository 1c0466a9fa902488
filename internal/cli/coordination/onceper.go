package coordination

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
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/lockkey"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// oncePerSchedule decides whether the user's command is due. 'concord lock --once-per' runs that
// command at most once per period.
type oncePerSchedule struct {
	// key is the store key that records when the user's command last ran. It must not start with
	// the lock's name and a slash. Clients of etcd would treat such a key as a holder of the lock.
	key    string
	lock   string
	period time.Duration
	// yields is true if the start of a later period ends the wait for the lock.
	yields bool
	// created is when this command started. Only its monotonic reading is used.
	created time.Time
}

func newOncePerSchedule(name string, period time.Duration) oncePerSchedule {
	return oncePerSchedule{key: name + lockkey.LastRun, lock: name, period: period, created: time.Now()}
}

// requested returns when cron has started this command. That time selects the period, so that the
// wait for the lock does not move the schedule. It follows a correction of the clock in between.
func (s oncePerSchedule) requested() time.Time {
	return time.Now().UTC().Add(-time.Since(s.created))
}

// lastRun records when a command with --once-per last ran. It is stored under oncePerSchedule.key.
type lastRun struct {
	// Started comes from the local clock, so that it agrees with cron. The cluster's own clock is
	// unsuitable, because it stops while there is no leader.
	Started time.Time `json:"started"`
	// Period is the start of the --once-per interval to which this run belongs. It is before
	// Started if the run has waited for the lock, and after Started if it has begun slightly early.
	Period time.Time `json:"period"`
	Host   string    `json:"host,omitempty"`
	// Unfinished is set until the run has succeeded, if an outer command can start it again.
	Unfinished cmdutil.StartID `json:"unfinished,omitempty"`
}

// maxEarly limits how much sooner than one full period --once-per allows the next run. It must be
// at least an hour, because daylight saving time can shorten a day to 23 hours.
const maxEarly = 2 * time.Hour

// minDistance returns the time from which a further start belongs to the next period. It is less
// than the period, or a cron job that fires a moment too soon would be skipped for a whole period.
func (s oncePerSchedule) minDistance() time.Duration { return s.period - min(s.period/10, maxEarly) }

// earliest returns the time from which --once-per allows the next run.
func (s oncePerSchedule) earliest(last lastRun) time.Time { return last.Period.Add(s.minDistance()) }

// next returns the [lastRun] to store if the user's command starts now.
func (s oncePerSchedule) next(last lastRun) lastRun {
	run := lastRun{Started: time.Now().UTC(), Period: s.requested()}
	if due := last.Period.Add(s.period); due.After(run.Period) {
		// This run starts shortly before it is due. Begin its period at the due time anyway, so
		// that the schedule does not drift.
		run.Period = due
	}
	// After a wait of whole periods, the run counts for the current one. Otherwise the starts of
	// all missed periods would run one after the other.
	missed := run.Started.Sub(run.Period).Truncate(s.period)
	run.Period = run.Period.Add(missed)
	return run
}

// isDue reports whether the command of 'lock --once-per' may run now. It also returns the stored
// record of the command's last run.
func (s oncePerSchedule) isDue(ctx context.Context, store kv.KV) (last lastRun, due bool, err error) {
	k, err := kv.Get(ctx, store, s.key, kv.Strong)
	switch {
	case errors.Is(err, kv.ErrKeyNotFound):
		return last, true, nil
	case err != nil:
		return last, false, s.explain(err)
	case json.Unmarshal(k.Value, &last) != nil || last.Period.IsZero():
		return last, false, usererr.WithHint(fmt.Errorf("the key %s does not contain a run of --once-per", output.Printable(k.Key)),
			"Use another name for the lock, or delete the key.")
	}
	return last, !s.requested().Before(s.earliest(last)), nil
}

// startTime is how long the user's command may take to start under 'lock --once-per'. Other clients
// wait this long before they assume that it has started.
const startTime = time.Second

// mayBeDue reports whether it is time to run the scheduled command again. The caller need not hold
// the lock.
func (s oncePerSchedule) mayBeDue(ctx context.Context, store kv.Store) (last lastRun, due bool, err error) {
	if last, due, err = s.isDue(ctx, store); due || err != nil {
		return last, due, err
	}
	// Check whether another client holds the lock. It may have recorded a run of a command that
	// then fails to start. In that case it withdraws the record, so wait briefly before reading the
	// record again.
	holders, err := store.Range(ctx, kv.Range{Key: []byte(s.lock + "/"), End: kv.Prefix([]byte(s.lock + "/")), CountOnly: true})
	if err != nil {
		return last, false, err
	}
	if holders.Count > 0 && !retry.Sleep(ctx, min(startTime, s.period/10)) {
		return last, false, clierr.Exit(exitInterrupted)
	}
	return s.isDue(ctx, store)
}

// store saves in the cluster when the --once-per command last ran.
func (s oncePerSchedule) store(ctx context.Context, fenced kv.KV, run lastRun) (err error) {
	// Without a TTL, a record from a machine whose clock is a year ahead would block all runs for a
	// year. The record of a late run outlasts its period, so that the other starts of that period,
	// which still wait, find it.
	ttl := max(time.Until(run.Period.Add(s.period)), time.Until(run.Started.Add(s.period)))
	if run.Period.IsZero() || ttl < time.Millisecond {
		_, err = kv.Delete(ctx, fenced, s.key)
	} else {
		value, _ := json.Marshal(run) // never fails for these times
		_, err = kv.Put(ctx, fenced, s.key, value, kv.WithTTL(min(ttl, kv.MaxTTL)))
	}
	return s.explain(err)
}

// markFinished records the success of a run, unless the user has deleted its record.
func (s oncePerSchedule) markFinished(ctx context.Context, fenced kv.KV, run lastRun) error {
	stored, _, err := s.isDue(ctx, fenced)
	if err != nil || !stored.Started.Equal(run.Started) {
		return err
	}
	run.Unfinished = ""
	return s.store(ctx, fenced, run)
}

// errSuperseded ends a start that waits behind a hung run, so that such starts do not accumulate.
var errSuperseded = fmt.Errorf("the program has not run in this period, and a later start now waits in its place: %w", coord.ErrHeld)

// isSuperseded reports whether another client has requested the lock in a later period, and waits
// for it. Only the last client in line counts, so that two clients never yield to each other.
func (s oncePerSchedule) isSuperseded(ctx context.Context, store kv.KV) bool {
	if time.Since(s.created) < s.minDistance() { // whatever the clocks of other machines say
		return false
	}
	line, err := listClients(ctx, store, s.lock)
	if err != nil || len(line) == 0 {
		return false
	}
	newest := line[len(line)-1]
	host, _ := os.Hostname() // empty if unknown, as in the key of the lock
	isSelf := newest.Host == host && newest.PID == os.Getpid()
	isLater := newest.Started.Sub(s.requested()) >= s.minDistance()
	return isLater && !isSelf && !newest.Held
}

// acquireWhileDue waits for the lock, but gives up once another machine has started the command in
// this --once-per period. If s.yields is set, it can also give up with errSuperseded.
func (s oncePerSchedule) acquireWhileDue(
	ctx context.Context, store kv.Store, acquire func(context.Context) error,
) (last lastRun, due bool, err error) {
	waiting, cancel := context.WithCancel(ctx)
	var polling sync.WaitGroup
	due = true
	superseded := false
	polling.Go(func() {
		for retry.Sleep(waiting, min(startTime, s.period/10)) {
			// Errors are ignored here, because the call of acquire below reports them.
			if run, stillDue, err := s.mayBeDue(waiting, store); err == nil && !stillDue {
				// Stop waiting for the lock, because another host has started this period's run. If
				// that run lasted into the next period, we would get the lock then and repeat the
				// command at once.
				last, due = run, false
				cancel()
			} else if s.yields && s.isSuperseded(waiting, store) {
				superseded = true
				cancel()
			}
		}
	})
	err = acquire(waiting)
	cancel()
	polling.Wait()
	switch {
	case !due:
		err = nil
	case superseded && err != nil && ctx.Err() == nil:
		err = withHolderHint(fmt.Errorf("lock %s: %w", output.Printable([]byte(s.lock)), errSuperseded), s.lock)
	}
	return last, due, err
}

// runIfDue implements the flag --once-per: it runs the user's program, unless the program has
// already run in the current period. The function "acquire" must take the lock and store it in
// h.lock.
func (h *holder) runIfDue(
	ctx context.Context, s kv.Store, plan oncePerSchedule, acquire func(context.Context) error, program []string,
) error {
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
	// The outer command would take the exit code 0 for the result of the run that it has
	// interrupted.
	if err == nil && cmdutil.InheritedStartID().Repeats(last.Unfinished) {
		err = kv.Errorf(kv.FailedPrecondition, "%s: the program was interrupted or has failed, and --once-per permits no restart", h.what)
		return usererr.WithHint(err, "'concord del "+quote.Shell(plan.key)+"' permits another run. "+
			"With 'concord run --once', a change of the keys does not interrupt the program.")
	}
	if err == nil && !h.quiet {
		fmt.Fprintf(h.env.Err, "%s: skipped, because %s started the program at %s; the next run is possible at %s\n", h.what,
			output.OrDash(output.ReplaceUnprintable(last.Host)), last.Started.Local().Format(time.DateTime),
			plan.earliest(last).Local().Format(time.DateTime))
	}
	return err
}

// recordAndRun stores the start time of the user's command in the cluster, and then runs the
// command. The time is stored first, so that a crash cannot lead to a second run in the same
// --once-per period.
func (h *holder) recordAndRun(ctx context.Context, fenced kv.KV, plan oncePerSchedule, last lastRun, program []string) error {
	uninterrupted := context.WithoutCancel(ctx)
	// If the user's command fails to start, undo the record of this run, so that another machine
	// can try.
	h.notStarted = func() {
		limited, cancel := context.WithTimeout(uninterrupted, releaseTimeout)
		defer cancel()
		if err := plan.store(limited, fenced, last); err != nil {
			fmt.Fprintf(h.env.Err, "%s: the program has not run, but the period may be used up; delete the key %s to permit a run: %v\n",
				h.what, quote.Shell(plan.key), err)
		}
	}
	run := plan.next(last)
	run.Host, _ = os.Hostname() // empty if unknown
	run.Unfinished = cmdutil.InheritedStartID()
	if run.Unfinished != "" {
		h.succeeded = func() {
			limited, cancel := context.WithTimeout(uninterrupted, releaseTimeout)
			defer cancel()
			if err := plan.markFinished(limited, fenced, run); err != nil {
				fmt.Fprintf(h.env.Err, "%s: the success of the program is not recorded: %v\n", h.what, err)
			}
		}
	}
	if err := plan.store(ctx, fenced, run); err != nil {
		mayBeStored := errors.Is(err, kv.ErrUnavailable) || retry.Temporary(err) || ctx.Err() != nil
		if mayBeStored {
			h.notStarted()
		}
		return errors.Join(err, h.end(ctx))
	}
	cmd := h.command(program[0], program[1:]...)
	cmd.Env = append(cmd.Env, envvar.OncePer+"="+plan.period.String())
	return h.run(ctx, cmd)
}

func (s oncePerSchedule) explain(err error) error {
	if errors.Is(err, kv.ErrPermissionDenied) {
		return usererr.WithHint(err, "--once-per also needs the permission to read and write the key "+quote.Shell(s.key)+".")
	}
	return err
}
