package kv

import "context"

type delayKey struct{}

// AllowDelay returns a context for a call of [Leaser.KeepAlive] whose caller does not need a fast
// response. If the lease has at least 5 s left, a member can then delay the renewal by up to 100
// ms, so that many renewals share one write to the disk. A server sets this for clients that renew
// rarely. The context has no effect on other calls, or on a network client.
func AllowDelay(ctx context.Context) context.Context { return context.WithValue(ctx, delayKey{}, true) }

// DelayAllowed reports whether a lease renewal with this context may be delayed, to share a disk
// write with other renewals. See [AllowDelay].
func DelayAllowed(ctx context.Context) bool { return ctx.Value(delayKey{}) != nil }
