package observe

import "context"

// MaxTrace is how many bytes of tracing context a [Trace] can hold. A W3C trace ID, span ID and
// flags need 25 bytes together.
const MaxTrace = 32

// Trace identifies a call in a tracing system, such as OpenTelemetry. Concord does not
// interpret the content. The zero value means no trace.
type Trace struct {
	size  uint8
	bytes [MaxTrace]byte
}

// NewTrace returns a trace with a copy of b. If b is longer than [MaxTrace], it returns
// the zero value.
func NewTrace(b []byte) (t Trace) {
	if len(b) <= MaxTrace {
		t.size = uint8(copy(t.bytes[:], b))
	}
	return t
}

// IsZero reports whether t is the zero value, which means no trace.
func (t *Trace) IsZero() bool { return t.size == 0 }

// Bytes returns the content of the trace. The result shares the memory of t.
func (t *Trace) Bytes() []byte { return t.bytes[:t.size] }

type traceKey struct{}

// WithTrace returns a context with the trace t. Use it only for sampled calls. Calls with this
// context report t to the functions in [Traces].
func WithTrace(ctx context.Context, t Trace) context.Context {
	if t.IsZero() {
		return ctx
	}
	return context.WithValue(ctx, traceKey{}, &t)
}

// TraceOf returns the trace that [WithTrace] added to ctx, or the zero value.
func TraceOf(ctx context.Context) Trace {
	if t, ok := ctx.Value(traceKey{}).(*Trace); ok {
		return *t
	}
	return Trace{}
}
