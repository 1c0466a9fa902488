package replica

import (
	"testing"
	"testing/synctest"
	"time"
)

// yieldsOfABatch returns how often y yields for a batch that keeps growing, if each yield takes d.
func yieldsOfABatch(y *yielder, d time.Duration) (yields int) {
	y.gosched = func() {
		yields++
		time.Sleep(d)
	}
	size := 1
	y.yieldWhileGrowing(size, func() int {
		size++
		return size
	})
	return yields
}

func TestSlowYieldsDoNotDelayHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const quick, slow = time.Millisecond, 200 * time.Millisecond
		var y yielder
		if got := yieldsOfABatch(&y, quick); got != maxYields {
			t.Errorf("a member with free cores yields %d times, want %d", got, maxYields)
		}
		if got := yieldsOfABatch(&y, slow); got != 1 {
			t.Errorf("an overloaded member yields %d times, want 1", got)
		}
		time.Sleep(time.Second)
		if got := yieldsOfABatch(&y, slow); got != 0 {
			t.Errorf("it yields %d times for a later batch, want 0", got)
		}
		time.Sleep(restFactor * slow)
		if got := yieldsOfABatch(&y, quick); got != maxYields {
			t.Errorf("after the overload it yields %d times, want %d", got, maxYields)
		}
	})
}
