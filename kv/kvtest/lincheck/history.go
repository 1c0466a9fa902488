package lincheck

import (
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Kind is the type of an operation.
type Kind uint8

// The kinds of operations.
const (
	Get Kind = iota
	Put
	Delete
	// Swap is a put that succeeds only if the modification revision of the key is
	// Expect. An Expect of 0 means that the key must not exist.
	Swap
)

// String returns the name of the kind.
func (k Kind) String() string {
	return [...]string{"get", "put", "delete", "swap"}[k]
}

// Never is the return time of an operation without a result.
const Never = math.MaxInt64

// Operation is a call of a client with its result.
type Operation struct {
	// Client is the number of the client, from 0. A client has only one call in progress.
	Client int
	Kind   Kind
	Key    string
	// Value is the value of a Put or Swap. With a different value for each write, the
	// check is faster and finds more errors.
	Value string
	// Expect is the modification revision that the key must have for a Swap.
	Expect kv.Revision
	// Call and Return are the times when the operation started and ended. Its changes
	// were made between these times. All operations of a history use the same clock.
	Call, Return int64
	// Unknown is true if the operation may or may not have been executed. Return and Answer are
	// then ignored. Do not add failed reads, or writes that were certainly not executed.
	Unknown bool
	Answer  Answer
}

// Answer is the result of an operation.
type Answer struct {
	// Revision is the revision in the header of the result, or 0 if it is unknown.
	Revision kv.Revision
	// Done is true if a Get found the key, a Delete deleted it, or a Swap succeeded.
	Done bool
	// Value and Mod are the value and the modification revision that a Get returned.
	Value string
	Mod   kv.Revision
}

// String returns the operation and its result as text.
func (o Operation) String() string {
	s := fmt.Sprintf("client %d [%d,%d] %v %q", o.Client, o.Call, o.Return, o.Kind, o.Key)
	switch o.Kind {
	case Put:
		s += fmt.Sprintf("=%q", o.Value)
	case Swap:
		s += fmt.Sprintf("=%q if mod=%d", o.Value, o.Expect)
	}
	if o.Unknown {
		return s + " -> unknown"
	}
	return s + fmt.Sprintf(" -> rev=%d done=%v value=%q mod=%d", o.Answer.Revision, o.Answer.Done, o.Answer.Value, o.Answer.Mod)
}

// History is a list of operations. It is safe for concurrent use. The zero value is
// empty and accepts operations from [History.Add].
type History struct {
	clock func() int64

	mu  sync.Mutex
	ops []Operation
}

// NewHistory returns an empty history. The callback supplies the timestamps of operations, and must
// be safe for concurrent use. If it is nil, the history uses monotonic time in nanoseconds.
func NewHistory(clock func() int64) *History {
	if clock == nil {
		start := time.Now()
		clock = func() int64 { return int64(time.Since(start)) }
	}
	return &History{clock: clock}
}

// Add adds an operation.
func (h *History) Add(o Operation) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if o.Unknown {
		o.Return = Never
		o.Answer = Answer{}
	}
	h.ops = append(h.ops, o)
}

// Len returns the number of operations.
func (h *History) Len() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.ops)
}

// Operations returns a copy of all operations in the order of their addition.
func (h *History) Operations() []Operation {
	h.mu.Lock()
	defer h.mu.Unlock()
	return append([]Operation(nil), h.ops...)
}
