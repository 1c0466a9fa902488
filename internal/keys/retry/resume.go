package retry

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

type resumeKey struct{}

// OnResume returns a context that makes a watch call check after each reconnect, before the watch continues. The check can detect that
// the cluster was restored in the meantime. If it returns a permanent error, the watch ends.
func OnResume(ctx context.Context, check func(context.Context) error) context.Context {
	return context.WithValue(ctx, resumeKey{}, check)
}

// WithoutResume returns a context in which watches do not resume after a lost connection. They end with [kv.ErrCompacted] instead. Use
// it if the watch only signals that the keys must be read again.
func WithoutResume(ctx context.Context) context.Context {
	return OnResume(ctx, func(context.Context) error { return kv.ErrCompacted })
}

// Resumed runs the check that [OnResume] has stored in ctx, if any. A watch calls it before it continues on a new connection.
func Resumed(ctx context.Context) error {
	if check, ok := ctx.Value(resumeKey{}).(func(context.Context) error); ok {
		return check(ctx)
	}
	return nil
}
