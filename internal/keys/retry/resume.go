package retry

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

type resumeKey struct{}

// OnResume returns a context that carries a check function. A watch with this context runs the
// check after each reconnect, for example to detect that the cluster was restored from a backup. If
// the check returns a permanent error, the watch ends instead of resuming.
func OnResume(ctx context.Context, check func(context.Context) error) context.Context {
	return context.WithValue(ctx, resumeKey{}, check)
}

// WithoutResume returns a context in which watches do not resume after a lost connection. They end
// with [kv.ErrCompacted] instead. Use it if the watch only signals that the keys must be read
// again.
func WithoutResume(ctx context.Context) context.Context {
	return OnResume(ctx, func(context.Context) error { return kv.ErrCompacted })
}

// Resumed runs the check that [OnResume] has stored in ctx, if any. A watch calls it before it
// continues on a new connection.
func Resumed(ctx context.Context) error {
	if check, ok := ctx.Value(resumeKey{}).(func(context.Context) error); ok {
		return check(ctx)
	}
	return nil
}
