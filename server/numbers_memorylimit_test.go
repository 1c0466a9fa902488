package server_test

import (
	"net/http"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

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
