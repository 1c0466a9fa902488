package grpcwire

import (
	"runtime"
	"time"
)

// gRPC starts a goroutine for each call that it reads, and reads faster than a busy member runs
// these goroutines. Thousands of them would delay Raft, and use up the memory of clients before
// their handlers could refuse them. So the server pauses the reading of a connection that has a
// backlog: calls whose handlers have not started. That includes calls that were refused for lack of
// memory, until their status is sent. Admitted calls that wait for a queue or for a slow link are
// no part of it, so they delay no other call.
//
// While the memory of clients is scarce, two such calls pause the reading, and so does a request
// that was refused while it arrived. Further data could make the server close connections.

const (
	// maxBacklog is the number of calls at which the reading pauses.
	maxBacklog = 32
	// stopBacklog is the number at which a read ends early. One read can contain 500 small calls.
	stopBacklog = 2 * maxBacklog
	// maxReadPause bounds one pause, because a backlog can last: gRPC ignores new calls during its
	// shutdown, and cannot send a status to a client that does not read.
	maxReadPause = time.Second
	// scarceInterval is the time between two checks during a pause for scarce memory.
	scarceInterval = 2 * time.Millisecond
)

// backlog counts the backlog of one connection. Parser.mu guards count.
type backlog struct {
	count int
	// shrunk wakes the reader when count falls below maxBacklog.
	shrunk chan struct{}
}

// set adds c to the backlog, or removes it.
func (b *backlog) set(c *pendingCall, isBacklog bool) {
	if c.isBacklog == isBacklog {
		return
	}
	c.isBacklog = isBacklog
	if isBacklog {
		b.count++
		return
	}
	b.count--
	if b.count == maxBacklog-1 {
		b.wakeReader()
	}
}

func (b *backlog) wakeReader() {
	select {
	case b.shrunk <- struct{}{}:
	default:
	}
}

// BeforeRead waits while the connection has a backlog. Only the goroutine that reads may call it.
func (i *Parser) BeforeRead() {
	if !i.hasBacklog() {
		return
	}
	// Go's scheduler prefers goroutines that wake each other, such as a reader and its handlers. If
	// they never ran out of work, those that the network has woken would starve, including Raft's.
	defer runtime.Gosched()
	pause := time.NewTimer(maxReadPause)
	defer pause.Stop()
	for i.hasBacklog() {
		select {
		case <-i.backlog.shrunk:
		case <-time.After(scarceInterval):
		case <-pause.C:
			return
		}
	}
}

// hasBacklog is false without the IDs of the streams, because handlers then cannot report.
func (i *Parser) hasBacklog() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	// One call of the backlog may need the rest of its headers, which a pause would hold back.
	freesMemorySoon := i.backlog.count > 1 || i.account.HasRefusedRequests()
	mustPause := i.backlog.count >= maxBacklog || freesMemorySoon && i.account.IsMemoryScarce()
	return mustPause && !i.closed && i.internals.countsQueues()
}

// setBacklog adds the call of a stream to the backlog, or removes it.
func (i *Parser) setBacklog(stream uint32, isBacklog bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if c := i.calls[stream]; c != nil {
		i.backlog.set(c, isBacklog)
	}
}
