package gateway

import (
	"bytes"
	"io"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/kv"
)

// anonymousBytes is the largest request body that the gateway accepts without valid credentials.
// Small requests must reach gRPC for two reasons: clients must be able to log in, and invalid
// requests must get the same errors as in etcd.
const anonymousBytes = 64 << 10

// admit returns an error if the body of r is large and its caller is not authenticated.
func (g *Gateway) admit(r *http.Request) error {
	if r.ContentLength >= 0 && r.ContentLength <= anonymousBytes {
		return nil
	}
	rejected := g.authorize(r)
	if rejected == nil || r.ContentLength > 0 {
		return rejected
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, anonymousBytes+1)) // the length is unknown
	if err != nil || len(body) > anonymousBytes {
		return rejected
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	return nil
}

// authorize returns an error if r lacks the credentials that the member requires.
func (g *Gateway) authorize(r *http.Request) error {
	ctx, err := runtime.AnnotateIncomingContext(r.Context(), g.mux, r, r.URL.Path)
	if err != nil {
		return err
	}
	_, err = g.gate.Authorize(ctx, etcdapi.CredentialsOf(ctx), kv.AnyUser)
	return err
}
