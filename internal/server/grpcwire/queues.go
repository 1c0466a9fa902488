package grpcwire

import (
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/server/grpcwire/flat"
	"github.com/concord-kv/concord/internal/server/limits"
)

// gRPC has two queues per stream: requests that the handler has not received yet, and responses
// that flow control delays. gRPC limits only their bytes per stream. If a client does not read the
// responses of many streams, the queues can need gigabytes. Therefore they count towards the memory
// of the connection.

const (
	// RequestOverhead and responseOverhead estimate how many bytes of memory a queued message needs
	// beyond its payload.
	RequestOverhead, responseOverhead = 64, 256
	// uncountedQueues is how many bytes a gRPC call can queue before they count as additional
	// memory use. The fixed memory estimate for each call, [limits.CallMemory], already includes
	// these bytes.
	uncountedQueues = limits.CallMemory
)

// messageQueue estimates the memory of one message queue of gRPC. length counts messages
// in a request queue, and bytes in a response queue.
type messageQueue struct{ length, memory int64 }

func (q *messageQueue) add(length, memory int64) {
	q.length += length
	q.memory += memory
}

func (q *messageQueue) remove(length int64) {
	if length >= q.length {
		*q = messageQueue{}
		return
	}
	q.memory -= q.memory * length / q.length
	q.length -= length
}

type callQueues struct {
	requests  messageQueue // in messages
	responses messageQueue // in bytes
	counted   int64        // memory that was added to the connection
}

// countQueues updates the counted memory use of the connection after the message queues of the call
// c have changed. The caller holds i.mu.
func (i *Parser) countQueues(c *pendingCall) {
	q := &c.queues
	if change := max(q.requests.memory+q.responses.memory-uncountedQueues, 0) - q.counted; change != 0 {
		q.counted += change
		i.account.AddQueued(change)
	}
}

// requestArrived counts the memory that a fully received request message uses in gRPC's queue. The
// caller holds i.mu.
func (i *Parser) requestArrived(c *pendingCall) {
	c.messages.arrived++
	if c.messages.arrived > c.messages.asked {
		i.queueRequest(c, c.messageBytes)
	}
}

// requestRefused records that the handler does not receive the request for which it has asked. gRPC
// keeps that request until it has sent the status, which can wait behind an unread response.
func (i *Parser) requestRefused(stream uint32) {
	i.mu.Lock()
	defer i.mu.Unlock()
	c := i.calls[stream]
	if c == nil {
		return
	}
	c.messages.asked--
	if c.messages.arrived > c.messages.asked { // it has arrived since the refusal
		i.queueRequest(c, StreamWindow)
	}
}

// queueRequest counts a request that waits in gRPC's queue. The caller holds i.mu.
func (i *Parser) queueRequest(c *pendingCall, bytes int64) {
	if i.internals.countsQueues() {
		c.queues.requests.add(1, min(bytes, StreamWindow)+RequestOverhead)
		i.countQueues(c)
	}
}

// responseWritten subtracts sent bytes from the response queue of a stream.
func (i *Parser) responseWritten(stream uint32, bytes int) {
	i.changeQueues(stream, func(q *callQueues) { q.responses.remove(int64(bytes)) })
}

func (i *Parser) changeQueues(stream uint32, change func(*callQueues)) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if c := i.calls[stream]; c != nil {
		change(&c.queues)
		i.countQueues(c)
	}
}

// LimitQueues wraps a stream so that its queued responses count as memory of the connection. It
// returns the stream unchanged if they cannot be counted, for example without a [Parser].
func LimitQueues(stream grpc.ServerStream) grpc.ServerStream {
	if p := parserOf(stream.Context()); p != nil && p.internals.countsQueues() {
		return &queuedStream{ServerStream: stream, conn: p}
	}
	return stream
}

// queuedStream wraps a gRPC stream, and reports the memory of its queued messages to the [Parser]
// after each message. To keep short streams cheap, it does not report a small first response.
type queuedStream struct {
	grpc.ServerStream
	conn      *Parser
	id        atomic.Uint32 // 0 until the first report
	sentFirst bool
}

func (s *queuedStream) report(change func(*callQueues)) {
	if s.id.Load() == 0 {
		s.id.Store(s.conn.internals.streamID(s.Context()))
		s.conn.hasStreams.Store(true)
	}
	s.conn.changeQueues(s.id.Load(), change)
}

func (s *queuedStream) SendMsg(m any) error {
	if batch, ok := m.(*flat.Batch); ok {
		size := int64(batch.Size())
		s.report(func(q *callQueues) { q.responses.add(size, responseOverhead+size) })
	} else if size := int64(encodedSize(m)); s.sentFirst || size > uncountedQueues {
		memory := int64(responseOverhead)
		if _, events := m.(*pb.WatchResponse); !events { // many watches share the bytes of an event
			memory += bufferSize(min(size, StreamWindow)) // larger results have reserved their memory
		}
		s.report(func(q *callQueues) { q.responses.add(messagePrefix+size, memory) })
	}
	s.sentFirst = true
	return s.ServerStream.SendMsg(m)
}
