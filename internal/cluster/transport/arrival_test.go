package transport

import (
	"testing"
	"time"
)

func TestOnlyLongArrivalsAreSlow(t *testing.T) {
	const ms = time.Millisecond
	const slow, memory = 250 * ms, 2000 * ms
	var a arrival
	want := func(when string, now time.Duration, want bool) {
		t.Helper()
		if got := a.isSlow(now, slow, memory); got != want {
			t.Errorf("%s: slow is %t, want %t", when, got, want)
		}
	}
	a.partReceived(1000 * ms)
	want("during a fast frame", 1001*ms, false)
	a.end(1002*ms, slow)
	want("after a fast frame", 1500*ms, false)

	a.partReceived(2000 * ms)
	want("before the second part of a slow frame", 2300*ms, true)
	want("after the parts have stopped", 4100*ms, false)
	if !a.isUnfinished(4100*ms, slow) {
		t.Error("a pause between two parts has finished the arrival")
	}
	a.partReceived(5000 * ms)
	a.end(5100*ms, slow)
	if a.isUnfinished(5100*ms, slow) {
		t.Error("the arrival is unfinished after its end")
	}
	want("soon after a slow frame", 6000*ms, true)
	want("long after a slow frame", 7100*ms, false)
}
