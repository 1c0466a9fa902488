package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

func TestTimeoutHasItsReason(t *testing.T) {
	for method, want := range map[string]wire.Error{
		http.MethodGet: {Code: "unavailable", Reason: "TIMEOUT", Message: "no answer in time", Outcome: wire.OutcomeNone},
		http.MethodPut: {Code: "unavailable", Reason: "TIMEOUT", Message: kv.ErrTimeout.Message, Outcome: wire.OutcomeUnknown},
	} {
		synctest.Test(t, func(t *testing.T) {
			route := Route{Method: method, Serve: func(_ http.ResponseWriter, r *Request) error {
				<-r.Context().Done()
				return r.Context().Err()
			}}
			response := httptest.NewRecorder()
			status := route.Handle(response, &Request{Request: httptest.NewRequest(method, "/", nil), ctx: t.Context()}, nil)
			var got wire.Error
			err := json.Unmarshal(response.Body.Bytes(), &got)
			if err != nil || status != http.StatusServiceUnavailable || got != want {
				t.Errorf("%s: got the status %d with %s, want 503 with %+v", method, status, response.Body, want)
			}
		})
	}
}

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
