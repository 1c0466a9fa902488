package keysapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/kv"
)

// fixedTime is a store whose cluster time is 100 s.
type fixedTime struct{ kv.KV }

func (fixedTime) Txn(context.Context, kv.Txn) (kv.TxnResult, error) {
	return kv.TxnResult{Header: kv.Header{Time: 100_000}}, nil
}

// TestRevisionAt reads the parameter at. The cluster time is 100 s, and each second has a revision
// from 50 s on.
func TestRevisionAt(t *testing.T) {
	a := &api{Config: Config{
		Store: fixedTime{},
		Capabilities: kv.Capabilities{RevisionAt: func(t kv.Time) kv.Revision {
			if t < 50_000 {
				return 0
			}
			return kv.Revision(t / 1000)
		}},
	}}
	for _, c := range []struct {
		at   string
		want kv.Revision
		next string
	}{
		{"30s", 70, ""},
		{"30", 70, ""},
		{time.Now().Add(-20*time.Second + 500*time.Millisecond).Format(time.RFC3339Nano), 80, ""},
		{strings.ReplaceAll(time.Now().Add(-19500*time.Millisecond).In(time.FixedZone("", 7200)).Format(time.RFC3339Nano), "+", " "), 80, ""},
		{time.Now().Add(time.Hour).Format(time.RFC3339), 0, "use an earlier time"},
		{"2m", 0, "use a later time"},
		{"yesterday", 0, "at=90s"},
	} {
		a.clock.last.Store(nil)
		route := httpapi.Route{Method: http.MethodGet, Path: "/", Params: []string{"at", "rev"}, Serve: func(_ http.ResponseWriter, r *httpapi.Request) error {
			rev, _, err := a.readParams(r.Context(), &r.Params)
			if rev != c.want || !strings.Contains(kv.NextStep(err), c.next) || (err == nil) != (c.next == "") {
				t.Errorf("at=%s: got %d and %v, want %d %q", c.at, rev, err, c.want, c.next)
			}
			return nil
		}}
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/?at="+url.QueryEscape(c.at), nil)
		route.Handle(httptest.NewRecorder(), httpapi.NewRequest(r.Context(), r, nil, nil), nil)
	}
}
