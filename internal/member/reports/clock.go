package reports

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// clockTolerance is the largest difference between two wall clocks that agree.
const clockTolerance = time.Minute

// CheckClock returns an error if at least half of the voters that respond contradict the wall clock
// of this member. It returns as soon as a majority agrees, so a voter that hangs causes no delay.
func (rep *Reporter) CheckClock(ctx context.Context) error {
	voters := slices.DeleteFunc(slices.Clone(rep.host.Machine.Members()), func(m kv.Member) bool { return m.Learner })
	var requests sync.WaitGroup
	defer requests.Wait()
	asking, cancel := context.WithCancel(ctx)
	defer cancel()
	clocks := make(chan *time.Duration, len(voters))
	for _, m := range voters {
		if m.ID == rep.host.ID {
			clocks <- new(time.Duration)
			continue
		}
		requests.Go(func() { clocks <- rep.requestStatus(asking, m).clock })
	}
	agreeing, differing := 0, 0
	for range voters {
		switch clock := <-clocks; {
		case clock == nil:
		case clock.Abs() <= clockTolerance:
			agreeing++
		default:
			differing++
		}
		if 2*agreeing > len(voters) {
			return nil
		}
	}
	if differing == 0 || differing < agreeing {
		return ctx.Err()
	}
	err := kv.Errorf(kv.FailedPrecondition, "the time is ambiguous, because the clock of this member differs by more than a minute "+
		"from those of %d of the %d voters", differing, len(voters))
	return kv.WithNextStep(err, "synchronize the clocks, or select the state by its revision")
}
