package simulator

import (
	"testing"
	"time"
)

func TestCommitAges(t *testing.T) {
	const step = 100 * time.Millisecond
	var ages commitAges
	for i := range int64(100) {
		ages.record(uint64(i), i*int64(step), time.Second)
	}
	if ages.due != 73 {
		t.Errorf("entry %d is due, want 73, which is 2.6 s old", ages.due)
	}
	ages.record(99, int64(time.Minute), time.Second)
	if ages.due != 74 {
		t.Errorf("entry %d is due after a pause of the leader, want 74", ages.due)
	}
}
