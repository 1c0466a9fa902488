package limits

import (
	"math"
	"net/http"
	"strings"

	"github.com/concord-kv/concord/internal/api/gate"
)

// These constants limit the memory for decoding JSON transactions. An empty operation has 3 bytes
// in JSON, but needs up to elementBytes bytes after it is decoded. The server therefore counts the
// operations while it reads a transaction, and reserves memory before the decoder runs.
const (
	elementBytes = 768
	// A transaction with at most fewElements operations and conditions needs no memory reservation.
	fewElements = 256
	// elementMemory is the size in bytes of the memory pool that all JSON transactions share for
	// their decoded operations. A transaction that needs more memory than this waits until it can
	// reserve the whole pool.
	elementMemory = 32 << 20
)

type elementCounter struct {
	pool *Pool
	// most is the maximum number of operations and conditions in one transaction. It is derived from the member's memory limit.
	most int64
	// nested is true if the request can contain nested transactions. The number of operations is then estimated by counting all JSON
	// objects and arrays, at any depth.
	nested bool

	count             int64
	depth             int
	inString, escaped bool
	memory            *Reservation
}

// countElements returns a counter for the operations and conditions in the JSON body of r. It returns nil if r is not a transaction, or if
// the body is too small to need a memory reservation.
func (l *Limits) countElements(r *http.Request) *elementCounter {
	path := r.URL.Path
	gateway := strings.HasPrefix(path, "/v3") && strings.HasSuffix(path, "/kv/txn")
	if !gateway && path != "/v1/txn" || r.ContentLength >= 0 && r.ContentLength <= 2*fewElements {
		return nil
	}
	e := &elementCounter{pool: l.elements, most: math.MaxInt64, nested: gateway}
	if l.Results.max > 0 {
		e.most = l.Results.max / elementBytes
	}
	return e
}

func (e *elementCounter) add(text []byte) {
	const listDepth = 2 // of the lists of a transaction
	for _, c := range text {
		switch {
		case c == 0: // the second byte of a character in UTF-16
		case e.escaped:
			e.escaped = false
		case c == '"':
			e.inString = !e.inString
		case e.inString:
			e.escaped = c == '\\'
		case c == '{' || c == '[':
			e.depth++
			if e.nested {
				e.count++
			}
		case c == '}' || c == ']':
			e.depth--
		case c == ',' && e.depth == listDepth && !e.nested:
			e.count++
		}
	}
}

// admitElements counts the operations and conditions in the next chunk of a JSON transaction. Once there are many, it reserves the
// memory to decode the whole transaction.
func (b *largeBody) admitElements(text []byte) (err error) {
	e := b.elements
	switch e.add(text); {
	case e.count > e.most:
		return gate.ErrTooManyElements
	case e.count <= fewElements || e.memory != nil:
		return nil
	}
	// A request can need memory from two pools. To prevent a deadlock, always reserve in the same
	// order: first for the request body, then for the decoded operations.
	if b.memory == nil && b.isLarge() {
		if err := b.wait(); err != nil {
			return err
		}
	}
	size := e.pool.max
	if length := b.request.ContentLength; length > 0 {
		// Assume the worst for the unread part of the body: one operation in every two bytes.
		size = min(size, (e.count+(length-b.read)/2)*elementBytes)
	}
	e.memory, err = b.reserve(e.pool, size)
	return err
}
