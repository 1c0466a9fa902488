package httpapi

import (
	"context"
	"fmt"
	"iter"
	"net/http"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// checkHeaders rejects a request with a header that the route does not support and that is unsafe
// to ignore, such as Content-Encoding, Content-Range or If-Match.
func (route *Route) checkHeaders(w http.ResponseWriter, r *Request) error {
	if r.ContentLength != 0 {
		for coding := range elements(r.Header["Content-Encoding"]) {
			if !strings.EqualFold(coding, "identity") {
				w.Header().Set("Accept-Encoding", "identity") // RFC 9110, section 12.5.3
				return kv.WithNextStep(fmt.Errorf("%w: Content-Encoding %q; nothing was done", wire.ErrUnsupportedMedia, shorten(coding)),
					"send the body uncompressed; to store compressed bytes as a value, omit the header Content-Encoding")
			}
		}
	}
	if !r.isRead() && r.Header.Get("Content-Range") != "" { // RFC 9110, section 14.5
		return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "%s cannot replace a part of a value; nothing was done", r.Method),
			"send the complete value, without the header Content-Range")
	}
	if route.Conditional {
		return nil
	}
	return r.RejectConditions()
}

// applyWriteHeaders makes the writes through r.Store use the request ID and the lock's fencing
// token ([wire.FenceHeader]) that the client has sent.
func (route *Route) applyWriteHeaders(r *Request) error {
	ids, fences := len(r.Header[wire.RequestIDHeader])+len(r.Header[wire.IdempotencyHeader]), r.Header[wire.FenceHeader]
	ids += len(r.Params.All(wire.RequestIDParam))
	switch {
	case r.isRead():
		return nil
	case ids > 1 || len(fences) > 1:
		return Invalid("the request has several request IDs or fences", "send at most one request ID and one fence")
	case ids > 0 && !route.RequestID:
		return Invalid(route.Method+" "+route.Path+" does not support request IDs",
			"remove Concord-Request-ID, Idempotency-Key and request-id; requests with a lease ID can be repeated without it")
	case len(fences) > 0 && !route.Fence:
		return Invalid(route.Method+" "+route.Path+" does not support fences", "remove the header "+wire.FenceHeader)
	case ids > 0:
		id, err := r.admitRequestID()
		if err != nil {
			return err
		}
		r.once = &onceStore{Store: r.Store, id: id}
		r.Store = r.once
	}
	if len(fences) > 0 {
		key, token, ok := wire.ParseFence(fences[0])
		if !ok {
			return Invalid("invalid header "+wire.FenceHeader, "send the field fence of a lock or a claimed job")
		}
		r.Store = fencedStore{r.Store, coord.FencedBy(r.Store, key, token)}
	}
	return nil
}

type fencedStore struct {
	Store
	fenced kv.KV
}

func (s fencedStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	return s.fenced.Txn(ctx, t)
}

// rejectBody returns an error if a write request has a body although the route reads none.
// Otherwise, options that the client has put into the body would be silently ignored.
func (route *Route) rejectBody(r *Request) error {
	ignored := route.Method == http.MethodDelete
	if route.Declaration != nil {
		ignored = !route.Declaration.HasBody()
	}
	if !ignored || route.Lenient || r.isRead() || r.ReadJSON(new(struct{})) == nil {
		return nil
	}
	next := "send no body"
	if len(route.Params) > 0 {
		next = "write the options as parameters: ?" + strings.Join(route.Params, "=…&") + "=…"
	}
	return Invalid("the request body is not empty", next)
}

func (r *Request) isRead() bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

// RejectConditions rejects the headers If-Match and If-None-Match. Call it for resources without an
// ETag.
func (r *Request) RejectConditions() error {
	noneMatch := r.Header["If-None-Match"]
	// Tolerate ETags in If-None-Match on a read, because HTTP caches send them. They cannot match,
	// since this resource has no ETag.
	if len(r.Header["If-Match"]) == 0 && (len(noneMatch) == 0 || r.isRead() && noneMatch[0] != "*") {
		return nil
	}
	return kv.WithNextStep(
		kv.Errorf(kv.InvalidArgument, "If-Match and If-None-Match apply only to requests for one key in /v1/keys; nothing was done"),
		`remove the header; to change keys on a condition, use POST /v1/txn with the field "if"`)
}

// Accepts reports whether the Accept header lists mediaType with a weight above 0 (RFC 9110,
// section 12.4.2). Wildcards such as text/* do not count.
func Accepts(h http.Header, mediaType string) bool { return lists(h["Accept"], mediaType) }

// AcceptsEncoding is like [Accepts], for the header Accept-Encoding.
func AcceptsEncoding(h http.Header, coding string) bool { return lists(h["Accept-Encoding"], coding) }

func lists(lines []string, name string) bool {
	for element := range elements(lines) {
		kind, params, _ := strings.Cut(strings.ToLower(element), ";")
		if strings.TrimSpace(kind) != name {
			continue
		}
		for param := range strings.SplitSeq(params, ";") {
			if weight, ok := strings.CutPrefix(strings.TrimSpace(param), "q="); ok {
				q, err := strconv.ParseFloat(weight, 64)
				return err != nil || q > 0
			}
		}
		return true
	}
	return false
}

// elements yields the elements of a header that is a comma-separated list, except empty ones.
func elements(lines []string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, line := range lines {
			for element := range strings.SplitSeq(line, ",") {
				element = strings.TrimSpace(element)
				if element != "" && !yield(element) {
					return
				}
			}
		}
	}
}
