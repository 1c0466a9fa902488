package retry

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

type resumeKey struct{}

// OnResume returns a context for a watch. The watch calls check before it continues on a new connection, which can lead
// to a restored cluster. An error that is not temporary ends the watch.
func OnResume(ctx context.Context, check func(context.Context) error) context.Context {
	return context.WithValue(ctx, resumeKey{}, check)
}

// WithoutResume returns a context for a watch that ends with [kv.ErrCompacted] instead of continuing on a new connection.
// It is for callers that wait for a change, and then read again.
func WithoutResume(ctx context.Context) context.Context {
	return OnResume(ctx, func(context.Context) error { return kv.ErrCompacted })
}

// Resumed calls the function of [OnResume], if ctx has one.
func Resumed(ctx context.Context) error {
	if check, ok := ctx.Value(resumeKey{}).(func(context.Context) error); ok {
		return check(ctx)
	}
	return nil
}
