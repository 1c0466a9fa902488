// Package testhooks allows package concordtest to run members with an in-memory disk, a simulated
// network and a simulated clock, and to simulate the crash of a member. An [Environment] is passed
// to concord.Open in its context argument, so that the public API needs no option for it.
//
// Source: the idea comes from internal/nettrace in Go's standard library.
package testhooks

import (
	"context"
	"net"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Environment replaces parts of the machine on which a member runs, such as its disk. For nil
// fields, the member uses the real machine. Each member needs its own Environment.
type Environment struct {
	// Files is the file system.
	Files vfs.FS
	// Dial connects to the address of another member. The member adds TLS to the returned
	// connection if the cluster uses it.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// LookupHost resolves the host name of another member. If it is nil, Dial receives the name.
	LookupHost func(ctx context.Context, host string) ([]string, error)
	// Now returns monotonic time in nanoseconds.
	Now func() int64
	// AdvancesTime is true if the test may call [MemberHooks.AdvanceTo] on any member. The cluster
	// time then runs ahead of the wall clock, which is no sign of a wrong clock.
	AdvancesTime bool
	// Member is set when the member has been opened.
	Member MemberHooks
}

// MemberHooks are methods of a member that only tests may use.
type MemberHooks interface {
	// Kill ends the member like a crash of its process: the member does not transfer
	// leadership or notify other members. Kill returns when the member has ended.
	Kill() error
	// ClusterTime returns the time of the clock by which leases expire, in milliseconds. It returns
	// false if this member is not the leader.
	ClusterTime() (ms int64, leads bool)
	// AdvanceTo moves the clock by which leases expire forward to at least ms. It waits until the
	// new time is committed and everything due has expired. On a follower, it returns
	// kv.ErrNotLeader.
	AdvanceTo(ctx context.Context, ms int64) error
	// Settled reports whether this member is the leader and no membership change is in progress.
	// During such a change, decisions need a majority of both the old and the new members.
	Settled(ctx context.Context) bool
	// CutLog takes a snapshot, and removes the older snapshots and entries, as a member does when
	// its disk is full.
	CutLog(ctx context.Context) error
}

type key struct{}

// NewContext returns a context for opening a member in the environment e.
func NewContext(ctx context.Context, e *Environment) context.Context {
	return context.WithValue(ctx, key{}, e)
}

// FromContext returns the environment that [NewContext] added to ctx, or nil.
func FromContext(ctx context.Context) *Environment {
	e, _ := ctx.Value(key{}).(*Environment)
	return e
}
