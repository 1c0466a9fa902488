package tracing

import (
	"context"
	"strconv"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/concord-kv/concord/observe"
)

// traceSize is the size of an [observe.Trace] that contains a span context: trace ID, span
// ID and flags.
const traceSize = len(trace.TraceID{}) + len(trace.SpanID{}) + 1

func pack(c trace.SpanContext) observe.Trace {
	id, span := c.TraceID(), c.SpanID()
	var b [traceSize]byte
	n := copy(b[:], id[:])
	n += copy(b[n:], span[:])
	b[n] = byte(c.TraceFlags())
	return observe.NewTrace(b[:])
}

func isSpanContext(t *observe.Trace) bool { return len(t.Bytes()) == traceSize && unpack(t).IsValid() }

// unpack is the inverse of pack.
func unpack(t *observe.Trace) trace.SpanContext {
	b := t.Bytes()
	var c trace.SpanContextConfig
	n := copy(c.TraceID[:], b)
	n += copy(c.SpanID[:], b[n:])
	c.TraceFlags, c.Remote = trace.TraceFlags(b[n]), true
	return trace.NewSpanContext(c)
}

// Observer returns an observer that creates trace spans for the work inside a member. It covers
// only sampled calls. Pass it to concord.Observe.
func (t *Tracer) Observer() observe.Observer {
	return observe.Observer{Traces: observe.Traces{Traced: t.recordCall, Proposal: t.recordProposal}}
}

func (t *Tracer) recordCall(e observe.API) {
	if !isSpanContext(&e.Trace) {
		return
	}
	attributes := []attribute.KeyValue{
		attribute.String("concord.operation", e.Op.String()), attribute.String("concord.result", e.Result),
		attribute.Int("concord.keys", e.Keys), attribute.Int64("concord.bytes", e.Bytes), attribute.Int64("concord.revision", e.Revision),
	}
	if e.Level != "" {
		attributes = append(attributes, attribute.String("concord.consistency", e.Level))
	}
	ctx := trace.ContextWithSpanContext(context.Background(), unpack(&e.Trace))
	ctx = t.record(ctx, e.Name(), e.Start, e.Duration, attributes...)
	// If the call was a write that was applied, record trace spans for its first and last phases:
	// waiting in the queue, and answering the caller. recordProposal traces the phases in between.
	if p := &e.Phases; p.Applied != 0 {
		t.record(ctx, "queue", e.Start, p.Queued)
		t.record(ctx, "answer", e.Start.Add(p.Applied), p.Answered-p.Applied)
	}
}

func (t *Tracer) recordProposal(e observe.Proposal) {
	if !isSpanContext(&e.Trace) {
		return
	}
	ctx := trace.ContextWithSpanContext(context.Background(), unpack(&e.Trace))
	ctx = t.record(ctx, e.Name(), e.Start, e.Phases.Applied,
		attribute.String("concord.member", formatID(e.Member)), attribute.String("concord.role", e.Role),
		attribute.Int64("concord.index", int64(e.Index)), attribute.Int64("concord.term", int64(e.Term)))
	// Record one span per phase of the write. If the end of a phase is unknown (0), skip that
	// phase; its time is added to the next span.
	start := time.Duration(0)
	for _, phase := range [...]struct {
		name string
		end  time.Duration
	}{{"log", e.Phases.Logged}, {"replicate", e.Phases.Committed}, {"apply", e.Phases.Applied}} {
		if phase.end != 0 {
			t.record(ctx, phase.name, e.Start.Add(start), phase.end-start)
			start = phase.end
		}
	}
}

func (t *Tracer) record(
	ctx context.Context, name string, start time.Time, duration time.Duration, attributes ...attribute.KeyValue,
) context.Context {
	ctx, span := t.tracer.Start(ctx, name, trace.WithTimestamp(start), trace.WithAttributes(attributes...))
	span.End(trace.WithTimestamp(start.Add(max(0, duration))))
	return ctx
}

func formatID(id uint64) string { return strconv.FormatUint(id, 16) }
