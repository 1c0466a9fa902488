package core

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/concord-kv/concord/internal/cluster/channel"
	"github.com/concord-kv/concord/internal/sys/bounds"
)

// forwardedGroups contains the groups of commands that followers have forwarded to this
// leader in the current term, and that are not proposed yet.
type forwardedGroups struct {
	nextStream map[streamKey]uint64 // expected stream number per process; absent: 1
	groups     []encodedGroup
	count      int   // of commands
	bytes      int64 // of groups
	full       bool  // a group was dropped since the last proposal
}

// streamKey identifies one process of a member.
type streamKey struct{ origin, incarnation uint64 }

// MaxStreams limits how many followers can forward commands to a leader in one term. A follower
// counts again after each restart. The leader ends its term when it needs one more record: if it
// evicted one, a delayed message could make it append a command twice.
const MaxStreams = 4096

// receiveForward accepts a batch of commands that a follower has forwarded. The follower numbers
// its batches (m.stream), so that the leader can accept each batch once and in order.
func (c *Core) receiveForward(from uint64, m forwardMessage) error {
	c.requestForwarded()
	c.detector.AppendReceived(from)
	if !c.leadsTerm(m.term) {
		return nil // the follower sends its groups again in the next term
	}
	f := &c.forwarded
	key := streamKey{origin: from, incarnation: m.incarnation}
	next, known := f.nextStream[key]
	if !known && len(f.nextStream) >= bounds.ForwardingStreams.Or(MaxStreams) {
		c.state.Renewed = max(c.now, 1)
		c.stepDown()
		return nil
	}
	next = max(next, 1)
	isExpectedGroup := m.count > 0 && m.stream == next
	isCancellation := m.count == 0 && m.stream >= next
	followsGap := m.count > 0 && m.stream > next
	isQuestion := m.stream == 0
	// Ask the follower to resend missing commands, unless this leader's queue is full. With a full
	// queue, the leader would drop the resent commands and ask again, in an endless loop.
	reportsGap := followsGap && !f.full
	switch {
	case isExpectedGroup:
		return c.acceptForwarded(key, m)
	case isCancellation:
		f.setNext(key, m.stream+1)
	case reportsGap, isQuestion:
		status := forwardStatusMessage{term: m.term, incarnation: m.incarnation, nextStream: next}
		c.sendPayload(from, channel.Append, status.encode())
	}
	return nil
}

// acceptForwarded queues a batch of commands from a follower, to be appended to the log. If the
// queue is full, it drops the batch, and the follower resends it later.
func (c *Core) acceptForwarded(key streamKey, m forwardMessage) error {
	f := &c.forwarded
	g := encodedGroup{origin: key.origin, incarnation: key.incarnation, seq: m.seq, count: int(min(m.count, math.MaxInt32)), data: m.data}
	if err := checkGroup(g, c.options.MaxCommandBytes); err != nil {
		return err
	}
	tooManyBytes := f.bytes > 0 && f.bytes+int64(len(g.data)) > 64*int64(c.options.MaxEntryBytes)
	if tooManyBytes {
		f.full = true
		return nil // the follower sends it again later
	}
	f.setNext(key, m.stream+1)
	f.groups = append(f.groups, g)
	f.count += g.count
	f.bytes += int64(len(g.data))
	return nil
}

func (f *forwardedGroups) setNext(key streamKey, next uint64) {
	if f.nextStream == nil {
		f.nextStream = make(map[streamKey]uint64)
	}
	f.nextStream[key] = next
}

// remove removes the n oldest groups of commands.
func (f *forwardedGroups) remove(n int) {
	for i := range f.groups[:n] {
		f.count -= f.groups[i].count
		f.bytes -= int64(len(f.groups[i].data))
		f.groups[i] = encodedGroup{}
	}
	f.groups = f.groups[n:]
	f.full = false
}

// checkGroup returns an error if a forwarded group of commands cannot be decoded, or if
// a command is larger than maxCommandBytes.
func checkGroup(g encodedGroup, maxCommandBytes int) error {
	if g.count == 0 || g.count > len(g.data) {
		return fmt.Errorf("%w: invalid group of forwarded commands: %d commands in %d bytes", errInvalidMessage, g.count, len(g.data))
	}
	rest := g.data
	for i := range g.count {
		size, n := binary.Uvarint(rest)
		isTruncated := n <= 0 || size > uint64(len(rest)-n)
		if isTruncated || size > uint64(maxCommandBytes) {
			return fmt.Errorf("%w: forwarded command %d of %d is truncated or too large", errInvalidMessage, i+1, g.count)
		}
		rest = rest[uint64(n)+size:]
	}
	if len(rest) != 0 {
		return fmt.Errorf("%w: %d unexpected bytes after a group of forwarded commands", errInvalidMessage, len(rest))
	}
	return nil
}
