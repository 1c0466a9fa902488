package limits

import (
	"context"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// This file contains the rule for the memory of clients; see the package comment.

const (
	// 1/spareShare of the budget is spare: only the callers that use little can get it, and it
	// absorbs what arrives before the server can refuse it.
	spareShare = 8
	// A caller may use freeFactor times the memory that it leaves free.
	freeFactor = 31
	// Idle connections may keep 1/idleShare of the budget, because closing them would gain little.
	idleShare = 16
	// idleTime is how long a connection must have had no call before another request may close
	// it. Otherwise each overload would disconnect the clients that are between two calls.
	idleTime = 3 * time.Second
	// fewCalls is how many calls and streams an ordinary program has on its connection.
	fewCalls = 16
	// recheckInterval is the time after which a delayed stream, watch or login tries again.
	recheckInterval = 50 * time.Millisecond
)

// fairShare returns how much of the budget one of the callers may use if all together use the
// given amount. The share shrinks with the free memory, so the callers that use the most reach it
// first, and leave room for the others. It never falls below an equal part, up to the spare memory.
// Source: Choudhury and Hahne, "Dynamic Queue Length Thresholds for Shared-Memory Packet Switches",
// IEEE/ACM Transactions on Networking 6(2), 1998.
func fairShare(budget, used, callers int64) int64 {
	spare := budget / spareShare
	regular := budget - spare
	guaranteed := min(regular/max(callers, 1), spare)
	return max(freeFactor*(regular-used), guaranteed)
}

// isWithinShare reports whether the connection may use more bytes. One token or address can be a
// whole fleet, so a caller above its share still may on the connections that use little of it.
func (c *Account) isWithinShare(more int64) bool {
	t, caller := c.table, c.usage.caller.Load()
	budget := t.budget.Load()
	if budget == 0 || caller == nil { // the calls of a closed connection end by themselves
		return true
	}
	share := fairShare(budget, t.used.Load()+more, t.callerCount.Load())
	if caller.bytes.Load()+more <= share {
		return true
	}
	return c.usage.bytes.Load()+more <= share/max(caller.conns.Load(), 1)
}

// fits is like isWithinShare, but closes idle connections if that is necessary.
func (c *Account) fits(more int64) bool {
	for !c.isWithinShare(more) {
		closed := c.table.reclaimIdle()
		if closed == 0 {
			return c.isWithinShare(more) // another call may have closed them
		}
		c.limits.closedForMemory(closed)
	}
	return true
}

// mayExceedShare reports whether a gRPC connection may start a small call or a stream even above
// its share, because it has few calls. isLasting is true for one that [Account.lasting] counts.
// In an overload, the few calls of many connections could exceed the budget, so each keeps two:
// an etcd client needs one for its stream of renewals.
//
// The others do not count the lasting ones. So a program whose watches or waiting locks fill its
// share can still read, write, unlock and renew its leases.
func (c *Account) mayExceedShare(isLasting bool) bool {
	calls := c.usage.calls.Load()
	if !isLasting {
		calls -= c.lasting.Load()
	}
	if calls <= 2 {
		return true
	}
	isCrowdedOut := c.table.isOverloaded() && c.IsMemoryScarce()
	return calls <= fewCalls && !isCrowdedOut
}

// mayRenew is like mayExceedShare for a stream of renewals, but no overload lowers its number. A
// delay would cost leases, and their replacement is more work.
func (c *Account) mayRenew() bool { return c.usage.calls.Load()-c.lasting.Load() <= fewCalls }

// IsMemoryScarce reports whether the clients have taken half of the spare memory.
func (c *Account) IsMemoryScarce() bool {
	return c.table.isAboveBudget(c.table.budget.Load() / spareShare / 2)
}

// beginLasting counts a call in [Account.lasting] until end is called. c may be nil.
func (c *Account) beginLasting() (end func()) {
	if c == nil {
		return func() {}
	}
	c.lasting.Add(1)
	return func() { c.lasting.Add(-1) }
}

// count adds bytes to the memory of the connection until remove is called.
func (c *Account) count(bytes int64) (remove func()) {
	c.usage.add(bytes)
	return func() { c.usage.add(-bytes) }
}

// charge is like count, but returns [kv.ErrOverloaded] if the bytes do not fit.
func (c *Account) charge(bytes int64) (remove func(), err error) {
	if !c.fits(bytes) {
		c.limits.limitReached("memory", c.table.budget.Load())
		return nil, kv.ErrOverloaded
	}
	return c.count(bytes), nil
}

// addTransient is like [Account.AddQueued] for the memory of a call that ends by itself.
func (c *Account) addTransient(bytes int64) {
	c.usage.add(bytes)
	c.table.transient.Add(bytes)
}

// isOverloaded reports whether a shortage will pass, because calls that end by themselves use much
// of the memory. Otherwise it lasts until clients close their watches and streams.
func (t *connTable) isOverloaded() bool { return t.transient.Load() > t.budget.Load()/spareShare }

// errBusy has a code after which etcd's clients open their streams again. After
// [kv.ErrOverloaded], they would end all their watches.
var errBusy = kv.Errorf(kv.Unavailable, "the member is overloaded, and has done nothing; try again")

// awaitShare waits until a stream, a watch or a login fits with more bytes. It waits only during an
// overload. Otherwise it returns an error that wraps kind. c may be nil.
func (l *Limits) awaitShare(ctx context.Context, c *Account, more int64, kind *kv.Error) error {
	if c == nil || c.fits(more) {
		return nil
	}
	delayed := c.delayed.Add(1)
	defer c.delayed.Add(-1)
	for c.table.isOverloaded() && delayed <= fewCalls {
		if !retry.Sleep(ctx, recheckInterval) {
			return ctx.Err()
		}
		if c.fits(more) {
			return nil
		}
	}
	return l.shortage(c, kind)
}

// shortage returns the error for a stream, a watch or a login of c that does not fit.
func (l *Limits) shortage(c *Account, kind *kv.Error) error {
	budget := c.table.budget.Load()
	l.limitReached("memory", budget)
	if c.table.isOverloaded() {
		return errBusy
	}
	message := fmt.Sprintf("the member's memory for all clients (%d MiB) is nearly full, and %s is among the callers that use the most",
		budget>>20, c.callerName())
	const next = "close watches and streams, or raise --memory-limit"
	return diagnosis.WithPublicCause(kv.WithNextStep(&kv.Error{Code: kind.Code, Message: message, Err: kind}, next), message, next)
}
