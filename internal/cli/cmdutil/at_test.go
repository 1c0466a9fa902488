package cmdutil

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

// A leader whose clock is still behind confirms its own records, so only the client can object.
func TestPastTimeNeedsEqualClocks(t *testing.T) {
	date := time.Now().Add(-10 * time.Hour).Format(time.RFC3339)
	for _, behind := range []time.Duration{0, 8 * time.Hour} {
		member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Date", time.Now().Add(-behind).UTC().Format(http.TimeFormat))
			w.Header().Set("Content-Type", "application/json")
			io.WriteString(w, `{"revision": 7}`)
		}))
		defer member.Close()
		c, err := client.New(client.Config{Endpoints: []string{member.URL}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		for _, text := range []string{"10h", date} {
			var at PastTime
			if err := at.Set(text); err != nil {
				t.Fatal(err)
			}
			rev, err := at.Revision(t.Context(), c)
			refused := kv.CodeOf(err) == kv.FailedPrecondition
			if refused != (behind != 0) || !refused && rev != 7 {
				t.Errorf("--at %s with a member that is %v behind: got revision %d and the error %v", text, behind, rev, err)
			}
		}
	}
}
