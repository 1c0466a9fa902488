package server_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestNumbersOfRequestsAboveTheMemoryLimit(t *testing.T) {
	need.Long(t)
	const limit = 64 << 20
	for _, kind := range []string{"gRPC", "gzip"} {
		virtual.Subtest(t, kind, func(t *testing.T) {
			p := startPools(t, limit)
			for excess, want := range []codes.Code{codes.OK, codes.ResourceExhausted} {
				if err := p.send(kind, passingKey, limit/3+excess); status.Code(err) != want {
					t.Errorf("%d bytes above a third: got %v, want %v", excess, err, want)
				}
			}
		})
	}
	virtual.Subtest(t, "HTTP", func(t *testing.T) {
		p := startPools(t, limit)
		p.web.Transport.(*http.Transport).ExpectContinueTimeout = time.Second
		p.expect("PUT /v1/keys/p", awaitContinue, letters(limit/4), 201, "")
		p.expect("PUT /v1/keys/p", awaitContinue, letters(limit/4+1), 429, "permits requests of 16 MiB")
	})
}

// A member spares new connections when it closes some for their memory. So it must refuse a request
// that does not fit, or a crowd exceeds the memory limit.
func TestRequestsBeyondTheMemoryOfClientsAreRefused(t *testing.T) {
	const limit, ofClients = 64 << 20, 8 << 20
	const size, largeSize = 60 << 10, 300 << 10
	put := `{"key":"aA==","value":"` + strings.Repeat("A", size) + `"}`
	campaign := `{"name":"YQ==","value":"` + strings.Repeat("A", largeSize/3*4) + `"}`
	for name, c := range map[string]struct {
		bytes int // that one request counts
		send  func(poolClient) error
	}{
		"HTTP":    {4 * size, func(p poolClient) error { return p.send("HTTP", heldKey, size) }},
		"gateway": {4 * size, func(p poolClient) error { return p.request(http.MethodPost, "/v3/kv/put", strings.NewReader(put)) }},
		"campaign of the gateway": {3 * largeSize, func(p poolClient) error {
			return p.request(http.MethodPost, "/v3/election/campaign", strings.NewReader(campaign))
		}},
		"campaign": {2 * size, func(p poolClient) error { return p.callWithPadding("Campaign", size) }},
		"stream":   {2 * largeSize, func(p poolClient) error { return p.callWithPadding("Observe", largeSize) }},
	} {
		virtual.Subtest(t, name, func(t *testing.T) {
			p := startPools(t, limit)
			fitting := ofClients / c.bytes
			ended, refused := make(chan error, 2*fitting), 0
			for range 2 * fitting {
				go func() { ended <- c.send(p) }()
				synctest.Wait()
			}
			open := 2*fitting - len(ended)
			for range len(ended) {
				switch err := <-ended; {
				case err == nil: // the winner of the election
				case strings.Contains(err.Error(), "too many requests"):
					refused++
				default:
					t.Fatal(err)
				}
			}
			// The connections and calls need memory too.
			if open > fitting || open < fitting/2 {
				t.Errorf("%d requests are open and %d were refused, but there is memory for %d", open, refused, fitting)
			}
			if err := p.send("HTTP", passingKey, 100); err != nil {
				t.Errorf("a small request: %v", err)
			}
		})
	}
}

// callWithPadding calls a method of the election "a", and waits for the first response.
func (c poolClient) callWithPadding(method string, size int) error {
	request := putOfSize("a", size) // the method takes the key as its name, and ignores the value
	return c.conn.Invoke(c.t.Context(), "/v3electionpb.Election/"+method, request, new(emptypb.Empty))
}
