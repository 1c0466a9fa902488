package locks

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
)

// schedule decides whether 'concord lock --once-per' runs its program.
type schedule struct {
	// key stores the last run. It is not below NAME/, because etcd clients take each key there for a holder of the lock.
	key    string
	period time.Duration
}

func newSchedule(name string, period time.Duration) schedule {
	return schedule{name + ".once-per", period}
}

// lastRun is the value of the key of a schedule. Its times are those of the machine that ran the program. Cron starts a program
// by the same clock, so a difference between the clocks of the machines cancels out. The cluster time would not do, because
// it stops without a leader.
type lastRun struct {
	Started time.Time `json:"started"`
	// Period is the start of the period to which the run belongs. It is later than Started if the run was early.
	Period time.Time `json:"period"`
	Host   string    `json:"host,omitempty"`
}

// maxEarly exceeds the hour by which daylight saving time shortens a day.
const maxEarly = 2 * time.Hour

// earliest returns the time from which the next run is permitted. A run can be early, because cron does not start programs at
// exact intervals, and a start that is a second too early would otherwise skip a whole period.
func (s schedule) earliest(last lastRun) time.Time {
	return last.Period.Add(s.period - min(s.period/10, maxEarly))
}

// next returns the record of a run that starts now. An early run does not advance the following periods.
func (s schedule) next(last lastRun, now time.Time) lastRun {
	run := lastRun{Started: now, Period: now}
	if due := last.Period.Add(s.period); due.After(now) {
		run.Period = due
	}
	return run
}

// isDue reads the last run, and reports whether the program may run now. Otherwise it prints the reason.
func (s schedule) isDue(ctx context.Context, store kv.KV, stderr io.Writer, what string) (last lastRun, due bool, err error) {
	k, err := kv.Get(ctx, store, s.key, kv.Strong)
	switch {
	case errors.Is(err, kv.ErrKeyNotFound):
		return last, true, nil
	case err != nil:
		return last, false, s.explain(err)
	case json.Unmarshal(k.Value, &last) != nil || last.Period.IsZero():
		return last, false, cmdutil.WithHint(fmt.Errorf("the key %s does not contain a run of --once-per", cmdutil.Printable(k.Key)),
			"Use another name for the lock, or delete the key.")
	case !time.Now().Before(s.earliest(last)):
		return last, true, nil
	}
	fmt.Fprintf(stderr, "%s: skipped, because %s started the program at %s; the next run is possible at %s\n", what,
		cmdutil.OrDash(cmdutil.ReplaceUnprintable(last.Host)), last.Started.Local().Format(time.DateTime),
		s.earliest(last).Local().Format(time.DateTime))
	return last, false, nil
}

// record stores that a run starts now. The key expires with its period, so that a clock that is far ahead cannot prevent later runs.
func (s schedule) record(ctx context.Context, fenced kv.KV, last lastRun) error {
	run := s.next(last, time.Now().UTC())
	run.Host, _ = os.Hostname() // empty if unknown
	value, _ := json.Marshal(run)
	_, err := kv.Put(ctx, fenced, s.key, value, kv.WithTTL(min(run.Period.Sub(run.Started)+s.period, kv.MaxTTL)))
	return s.explain(err)
}

func (s schedule) explain(err error) error {
	if errors.Is(err, kv.ErrPermissionDenied) {
		return cmdutil.WithHint(err, "--once-per also needs the permission to read and write the key "+cmdutil.ShellQuote(s.key)+".")
	}
	return err
}
