package retry

import (
	"context"

	"github.com/concord-kv/concord/internal/keys/digest"
	"github.com/concord-kv/concord/kv"
)

type resumeKey struct{}

// ResumeCheck decides whether a watch can continue on a new connection. Its second argument
// provides the hashes of the keys that the watch selects.
type ResumeCheck func(context.Context, digest.Source) error

// noResume is the value of resumeKey after [WithoutResume].
type noResume struct{}

// OnResume returns a context that carries a check function. A watch with this context runs the
// check after each reconnect, for example to detect that the cluster was restored from a backup. If
// the check returns a permanent error, the watch ends instead of resuming.
func OnResume(ctx context.Context, check ResumeCheck) context.Context {
	return context.WithValue(ctx, resumeKey{}, check)
}

// WithoutResume returns a context in which watches do not resume after a lost connection. They end
// with [kv.ErrCompacted] instead. Use it if the watch only signals that the keys must be read
// again.
func WithoutResume(ctx context.Context) context.Context {
	return context.WithValue(ctx, resumeKey{}, noResume{})
}

// ResumesUnchecked reports whether a watch with this context continues after a lost connection
// without a [ResumeCheck].
func ResumesUnchecked(ctx context.Context) bool { return ctx.Value(resumeKey{}) == nil }

// Resumed runs the check that [OnResume] has stored in ctx, if any. A watch calls it before it
// continues on a new connection.
func Resumed(ctx context.Context, digests digest.Source) error {
	switch check := ctx.Value(resumeKey{}).(type) {
	case noResume:
		return kv.ErrCompacted
	case ResumeCheck:
		return check(ctx, digests)
	}
	return nil
}

type streamKey struct{}

// OnStream returns a context whose watches tell observe whether they have a stream that a member
// has accepted. Watches without a network never call it.
func OnStream(ctx context.Context, observe func(hasStream bool)) context.Context {
	return context.WithValue(ctx, streamKey{}, observe)
}

// ReportStream calls the function that [OnStream] has stored in ctx, if any.
func ReportStream(ctx context.Context, hasStream bool) {
	if observe, ok := ctx.Value(streamKey{}).(func(bool)); ok {
		observe(hasStream)
	}
}
