package destination

import (
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/concord-kv/concord/test/harness/fakes3"
	"github.com/concord-kv/concord/test/harness/need"
)

func TestNumberOfAttempts(t *testing.T) {
	need.Long(t)
	server := fakes3.Start(t, false)
	s := open(t, server, "p", Options{})
	for failures, want := range map[int64]bool{3: true, 4: false} {
		var uploads atomic.Int64
		server.Inject(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if r.Method != http.MethodPut || uploads.Add(1) > failures {
				next.ServeHTTP(w, r)
				return
			}
			_, _ = io.Copy(io.Discard, r.Body)
			w.WriteHeader(http.StatusServiceUnavailable)
		})
		if err := put(t, s, "a", []byte("x")); (err == nil) != want || uploads.Load() != 4 {
			t.Errorf("%d failures: got %v after %d attempts, want success: %v after 4", failures, err, uploads.Load(), want)
		}
	}
}
