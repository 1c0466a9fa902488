package limits

import (
	"context"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

// memoryCheckInterval is the normal time between two checks of the memory that clients use.
// idleCheckInterval applies instead while there are no connections, and minCheckInterval applies
// while clients use too much memory.
const memoryCheckInterval, idleCheckInterval, minCheckInterval = 250 * time.Millisecond, 2 * time.Second, 5 * time.Millisecond

// watchMemory regularly limits the memory of client connections, so that enough remains for writes.
func (l *Limits) watchMemory(ctx context.Context) {
	limited := l.opts.Stats != nil
	for {
		limited = limited && l.limitClientMemory()
		// Disconnect slow clients even if the member has no memory limit. They can block the memory
		// pool that all large requests share.
		l.closeSlowTransfers()
		l.callers.measure(time.Now())
		interval := memoryCheckInterval
		if l.connections.Load() == 0 {
			interval = idleCheckInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-wakeup.After(interval):
		case <-l.open.exceeded:
			time.Sleep(minCheckInterval)
		}
	}
}

// limitClientMemory closes client connections that use too much memory. It returns false if the
// member has no memory limit.
func (l *Limits) limitClientMemory() bool {
	memory := l.memoryUsage()
	if memory.Limit == 0 {
		return false
	}
	shares := resources.Budget(memory.Limit)
	budget := shares.MinClients()
	if !memory.Full {
		budget = shares.Clients(l.opts.Cluster.Status().MemoryBytes)
	}
	if n := l.open.limitMemory(budget); n > 0 {
		l.closedForMemory(n)
	}
	l.Results.largest.Store(shares.LargestResult(memory.Used))
	return true
}

// closedForMemory reports that the server has closed n connections to free memory.
func (l *Limits) closedForMemory(n int) {
	budget := l.open.budget.Load()
	l.limitReached("memory", budget)
	l.log.Warn(logged.ClientMemory, "closed", n, "limit", budget)
}

func (l *Limits) memoryUsage() kv.MemoryStats {
	if m, ok := l.opts.Stats.(kv.MemoryReporter); ok {
		return m.MemoryUsage()
	}
	return l.opts.Stats.Figures().Memory
}

// closeSlowTransfers closes the connections of clients that transfer large requests or results too
// slowly. It does so only while other calls are waiting for the memory that these transfers hold.
func (l *Limits) closeSlowTransfers() {
	now := time.Now()
	for _, c := range slices.Concat(l.Results.slowConns(now), l.Requests.slowConns(now), l.elements.slowConns(now)) {
		if l.open.abort(c) {
			l.limitReached("slow reader", minProgress)
			l.log.Warn(logged.SlowTransfer,
				"caller", c.callerName(), "remote", c.conn.RemoteAddr())
		}
	}
}
