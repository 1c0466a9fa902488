package series

import (
	"testing"
	"time"
)

// An idle cluster has stored the same state twice. The entries after it were never uploaded.
func TestIdleTimeBeforeAGapCanBeRestored(t *testing.T) {
	second := func(s int) time.Time { return time.Date(2026, 1, 1, 0, 0, s, 0, time.UTC) }
	full := func(index uint64, s int) Object {
		return Object{Full: true, Last: index, From: second(s), To: second(s)}
	}
	r := Reader{Series: &Series{Fulls: []Object{full(7, 1), full(7, 20), full(32, 40)}}}
	for at, isGap := range map[int]bool{10: false, 30: true} {
		target, _ := r.target(t.Context(), second(at))
		stop, err := r.findStop(t.Context(), target, second(at))
		if stop.Index != 7 || (err != nil) != isGap {
			t.Errorf("second %d: got index %d and %v, want index 7, and a gap: %t", at, stop.Index, err, isGap)
		}
	}
}

func TestBackupWithAClockAheadDoesNotHideAGap(t *testing.T) {
	full := func(index uint64, hour int) Object {
		at := time.Date(2026, 1, 1, hour, 0, 0, 0, time.UTC)
		return Object{Full: true, Last: index, From: at, To: at}
	}
	r := Reader{Series: &Series{Fulls: []Object{full(7, 10), full(7, 15), full(32, 12)}}}
	at := time.Date(2026, 1, 1, 11, 30, 0, 0, time.UTC)
	target, _ := r.target(t.Context(), at)
	if stop, err := r.findStop(t.Context(), target, at); err == nil {
		t.Errorf("got index %d, want a gap", stop.Index)
	}
}
