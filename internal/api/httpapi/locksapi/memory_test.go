package locksapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/kv"
)

// The request has no store, so it must fail before it creates a lease.
func TestWaiterNeedsMemory(t *testing.T) {
	routes := Routes(nil)
	acquire := routes[slices.IndexFunc(routes, func(r httpapi.Route) bool { return r.Method == http.MethodPost })]
	streams := &httpapi.Streams{AddMemory: func(context.Context, int64) (func(), error) { return nil, kv.ErrTooManyWatches }}
	r := httpapi.NewRequest(t.Context(), httptest.NewRequest(http.MethodPost, "/v1/locks/a?wait=1m", nil), nil, streams)
	r.Name = "a"
	if status := acquire.Handle(httptest.NewRecorder(), r, nil); status != http.StatusTooManyRequests {
		t.Errorf("status %d, want %d", status, http.StatusTooManyRequests)
	}
}
