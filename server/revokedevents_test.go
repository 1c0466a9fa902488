package server

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// TestEventsOfInvalidToken checks that event streams end on every member when their access token is
// revoked or expires.
func TestEventsOfInvalidToken(t *testing.T) { virtual.Run(t, testEventsOfInvalidToken) }

func testEventsOfInvalidToken(t *testing.T) {
	f := newRightsCluster(t)
	open := func(secret string) (bodies []io.ReadCloser) {
		for _, p := range f.members {
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, p.base+"/v1/watch?prefix=in/&key=in0&initial", nil)
			f.must(nil, err)
			r.Header.Set("Cookie", "token="+secret)
			resp, err := p.web.Do(r)
			f.must(nil, err)
			if resp.StatusCode != http.StatusOK {
				text, _ := io.ReadAll(resp.Body)
				t.Fatalf("%s %s", resp.Status, text)
			}
			bodies = append(bodies, resp.Body)
		}
		return bodies
	}
	expectEnd := func(bodies []io.ReadCloser) {
		t.Helper()
		for m, body := range bodies {
			text, err := io.ReadAll(body)
			_ = body.Close()
			if err != nil || !strings.Contains(string(text), "event: failed") || !strings.Contains(string(text), badToken) {
				t.Errorf("the stream of n%d ended with %q (%v)", m+1, text, err)
			}
		}
	}
	revoked := f.accessToken(kv.NewAccessToken{Roles: []string{kv.RootName}})
	streams := open(revoked)
	f.revoke(0, revoked)
	expectEnd(streams)
	streams = open(f.accessToken(kv.NewAccessToken{Roles: []string{kv.RootName}, TTL: time.Minute}))
	f.cluster.Advance(time.Minute)
	expectEnd(streams)
}
