package client

import (
	"testing"
	"time"
)

func TestSlownessEndsWithQuickResponse(t *testing.T) {
	s := &slowness{stall: time.Minute}
	expect := func(after string, want time.Duration) {
		t.Helper()
		if got := s.extend(time.Second); got != want {
			t.Errorf("after %s, the limit is %v, want %v", after, got, want)
		}
	}
	s.limitExpired()
	expect("one timeout", time.Second)
	s.limitExpired()
	expect("two timeouts", 2*time.Second)
	for range 10 {
		s.limitExpired()
	}
	expect("many timeouts", 4*time.Second)
	s.responded(time.Now().Add(-time.Hour))
	expect("a slow response", 4*time.Second)
	s.responded(time.Now())
	expect("a quick response", time.Second)
}
