package foreign

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/compat/processes"
)

// patience is the time limit of one step on a busy machine.
const patience = 2 * time.Minute

// store is a cluster that a foreign client uses.
type store struct {
	*processes.Cluster
	t   *testing.T
	env []string   // additional environment variables for checks
	mu  sync.Mutex // serializes the requests to the server of control
}

// control starts an HTTP server that stops and starts members on request, and returns
// its address.
func (c *store) control() string {
	page := func(steps ...func(context.Context, int) error) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			c.mu.Lock()
			defer c.mu.Unlock()
			i, err := strconv.Atoi(r.URL.Query().Get("member"))
			if err != nil || i < 0 || i >= c.Members {
				http.Error(w, "?member=N", http.StatusBadRequest)
				return
			}
			for _, step := range steps {
				if err := step(r.Context(), i); err != nil {
					http.Error(w, err.Error(), http.StatusInternalServerError)
					return
				}
			}
		}
	}
	kill := func(_ context.Context, i int) error { c.Kill(i); return nil }
	launch := func(_ context.Context, i int) error { return c.Launch(i) }
	pages := http.NewServeMux()
	pages.Handle("POST /restart", page(kill, launch, c.Ready))
	pages.Handle("POST /kill", page(kill))
	pages.Handle("POST /launch", page(launch))
	pages.Handle("POST /ready", page(c.Ready))
	s := httptest.NewServer(pages)
	c.t.Cleanup(s.Close)
	return s.URL
}
