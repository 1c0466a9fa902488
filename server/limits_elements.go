package server

import (
	"math"
	"net/http"
	"strings"
)

// An empty operation has 3 bytes in a JSON transaction, and needs up to elementBytes after it is decoded. The server
// therefore counts the operations while it reads a transaction, and reserves memory before the decoder runs.
const (
	elementBytes = 768
	// A transaction with at most fewElements operations and conditions needs no memory reservation.
	fewElements = 256
	// elementMemory is the size in bytes of the pool for the decoded operations of all JSON
	// transactions. A larger transaction waits until it can reserve the whole pool.
	elementMemory = 32 << 20
)

type elementCounter struct {
	pool *memoryPool
	// most is the maximum number of operations and conditions, derived from the memory limit.
	most int64
	// nested is true if the JSON format allows nested transactions. Then every JSON object and array
	// counts as an operation.
	nested bool

	count             int64
	depth             int
	inString, escaped bool
	memory            *reservation
}

// countElements returns a counter for the operations of r, or nil if r is not a large transaction.
func (l *limits) countElements(r *http.Request) *elementCounter {
	path := r.URL.Path
	gateway := strings.HasPrefix(path, "/v3") && strings.HasSuffix(path, "/kv/txn")
	if !gateway && path != "/v1/txn" || r.ContentLength >= 0 && r.ContentLength <= 2*fewElements {
		return nil
	}
	e := &elementCounter{pool: l.elements, most: math.MaxInt64, nested: gateway}
	if l.results.max > 0 {
		e.most = l.results.max / elementBytes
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
			if e.depth++; e.nested {
				e.count++
			}
		case c == '}' || c == ']':
			e.depth--
		case c == ',' && e.depth == listDepth && !e.nested:
			e.count++
		}
	}
}

// admitElements counts the transaction operations and conditions in the next part of the body. When
// the count exceeds fewElements, it reserves memory for the highest count that the body can reach.
func (b *largeBody) admitElements(text []byte) (err error) {
	e := b.elements
	switch e.add(text); {
	case e.count > e.most:
		return errTooManyElements
	case e.count <= fewElements || e.memory != nil:
		return nil
	}
	// To prevent a deadlock, always reserve in the request pool before the pool for operations.
	if b.memory == nil && b.isLarge() {
		if err := b.wait(); err != nil {
			return err
		}
	}
	size := e.pool.max
	if length := b.request.ContentLength; length > 0 {
		size = min(size, (e.count+(length-b.read)/2)*elementBytes)
	}
	e.memory, err = b.reserve(e.pool, size)
	return err
}
