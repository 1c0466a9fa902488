package destination

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/test/harness/fakes3"
	"github.com/concord-kv/concord/test/harness/poll"
)

// slowStore calls wait before each step. Like a file system, it ignores the context.
type slowStore struct {
	Store
	wait func()
}

func (s slowStore) String() string { return "/slow" }

func (s slowStore) Write(p []byte) (int, error) {
	s.wait()
	return len(p), nil
}

func (s slowStore) Read(p []byte) (int, error) { return s.Write(p) }

func (s slowStore) Put(_ context.Context, _ string, write func(io.Writer) error) error {
	return write(s)
}

func (s slowStore) Get(context.Context, string) (io.ReadCloser, error) {
	return io.NopCloser(io.LimitReader(s, 10*stepBytes)), nil
}

func (s slowStore) List(ctx context.Context, _, _ string) ([]Object, error) {
	for range 10 {
		s.wait()
		noteProgress(ctx, 0)
	}
	return nil, nil
}

func (s slowStore) Delete(context.Context, string) error {
	s.wait()
	return nil
}

func allCalls(t *testing.T, s Store) map[string]func() error {
	return map[string]func() error{
		"put":    func() error { return put(t, s, "a", make([]byte, 10*stepBytes)) },
		"delete": func() error { return s.Delete(t.Context(), "a") },
		"list": func() error {
			_, err := s.List(t.Context(), "", "")
			return err
		},
		"get": func() error {
			r, err := s.Get(t.Context(), "a")
			if err != nil {
				return err
			}
			defer r.Close()
			_, err = io.Copy(io.Discard, r)
			return err
		},
	}
}

func TestHungCallsEndAndSlowCallsSucceed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const patience = 30 * time.Second
		var delay atomic.Int64
		s := WithDeadlines(slowStore{wait: func() { time.Sleep(time.Duration(delay.Load())) }}, patience)
		for name, call := range allCalls(t, s) {
			delay.Store(int64(time.Hour))
			began := time.Now()
			for range 3 { // only the first call reaches the store
				wantError(t, call(), "does not respond")
			}
			if got := time.Since(began); got != patience+cleanupTime {
				t.Errorf("%s: failed after %v, want %v", name, got, patience+cleanupTime)
			}
			delay.Store(int64(patience / 3))
			time.Sleep(2 * time.Hour)
			must(t, call())
		}
	})
}

func TestDeadlineClosesConnectionOfTricklingServer(t *testing.T) {
	server := fakes3.Start(t, false)
	var active atomic.Int64
	server.Inject(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		active.Add(1)
		defer active.Add(-1)
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		w.Header().Set("Content-Length", "1000000")
		for r.Context().Err() == nil {
			io.WriteString(w, " ")
			w.(http.Flusher).Flush()
			time.Sleep(10 * time.Millisecond)
		}
	})
	calls := allCalls(t, WithDeadlines(open(t, server, "p", Options{}), 100*time.Millisecond))
	for _, name := range []string{"get", "list"} {
		wantError(t, calls[name](), "does not respond")
		poll.Until(t, "the connection is closed", func() bool { return active.Load() == 0 })
	}
}
