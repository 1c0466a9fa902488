package httpapi

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestPausedTimeoutBeginsAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Request{timeout: newCallTimeout(t.Context())}
		defer r.end()
		derived, cancel := context.WithCancel(r.timeout)
		defer cancel()
		time.Sleep(CallTimeout - time.Second)
		restart := r.PauseTimeout()
		time.Sleep(time.Hour)
		restart()
		began := time.Now()
		<-derived.Done()
		deadline, _ := derived.Deadline()
		if time.Since(began) != CallTimeout || !deadline.Equal(time.Now()) {
			t.Errorf("the request has ended after %v, with a deadline after %v; want %v", time.Since(began), deadline.Sub(began), CallTimeout)
		}
		for _, err := range []error{r.timeout.Err(), derived.Err(), context.Cause(derived)} {
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v, want %v", err, context.DeadlineExceeded)
			}
		}
	})
}
