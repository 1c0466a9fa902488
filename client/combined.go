package client

import (
	"context"
	"errors"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

const (
	// proxyStreamBytes is the maximum number of bytes that the client sends on one stream through a
	// proxy. The limit is necessary because a proxy treats the whole stream as one request, and
	// nginx ends a request after 1 MiB by default.
	proxyStreamBytes = 1_000_000
	// callOverheadBytes is an upper bound for the bytes that one call adds to a [combinedStream],
	// not counting the request itself. It covers the framing of the request, and a possible later
	// message that cancels the call.
	callOverheadBytes = 128
)

// combinedStream sends the calls of many goroutines in few messages; see the method Combined in
// api/kvstream.proto.
type combinedStream struct {
	// Set by openCombined, then read only.
	stream      grpc.ClientStream
	close       context.CancelFunc
	peer        *peer.Peer
	credentials *map[string]string // the stream has sent this token
	// wake signals to sendAll that the queue contains messages.
	wake chan struct{}

	// unused contains values of the type *combinedCall.
	unused sync.Pool
	// spent is true if the stream must be replaced, because it has ended or has reached the byte
	// limit proxyStreamBytes. It changes only while mu is held.
	spent atomic.Bool

	mu sync.Mutex
	// calls contains the calls whose result has not arrived yet, by call number. A canceled call
	// also stays here until its result arrives.
	calls map[uint64]*combinedCall
	// Calls are numbered in ascending order. lastCall is the number of the newest call. lastSent is
	// the highest number of a call that the server may have received.
	lastCall, lastSent uint64
	// room is the number of bytes that the client may still send on this stream; see
	// proxyStreamBytes.
	room int64
	// queue contains the unsent messages.
	queue []queuedBatch
	// sending is true while a goroutine sends the queued messages, or has been woken to send them.
	sending bool
	// retired is true if the stream accepts no further calls.
	retired bool
}

type queuedBatch struct {
	extension.Batch
	lastCall uint64 // the newest call when the last item was added
}

// combinedCall is a call that waits for its result.
type combinedCall struct {
	// This channel receives true when the call has ended, or false when it has timed out. Read the
	// result fields only after receiving true.
	done  chan bool
	timer *time.Timer
	kind  extension.ItemKind // whether data is a response or an error status
	data  []byte
	err   error // set if the stream has failed before the result arrived
}

func newCombinedCall() any {
	c := &combinedCall{done: make(chan bool, 2)}
	c.timer = time.AfterFunc(math.MaxInt64, func() { c.done <- false })
	c.timer.Stop()
	return c
}

// batchCodec is a gRPC codec that copies each received message into the reusable buffer of an
// [extension.Batch].
type batchCodec struct{ encoding.CodecV2 }

// Name returns an empty codec name, so that gRPC uses the same content type for streams with this
// codec as for other calls.
func (batchCodec) Name() string { return "" }

func (batchCodec) Unmarshal(data mem.BufferSlice, v any) error {
	batch := v.(*extension.Batch)
	*batch = slices.Grow((*batch)[:0], data.Len())[:data.Len()]
	data.CopyTo(*batch)
	return nil
}

// openCombined opens a gRPC stream that many calls on c can share. It returns nil if the server
// rejects the stream or does not respond in time.
func openCombined(c *connection) *combinedStream {
	ctx, cancel := context.WithCancel(context.Background())
	timeout := time.AfterFunc(streamPeriod, cancel)
	credentials := c.session.current()
	stream, err := c.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, extension.CombinedMethod,
		grpc.ForceCodecV2(batchCodec{CodecV2: encoding.GetCodecV2("proto")}))
	var header metadata.MD // stays nil if the server rejects the stream
	if err == nil {
		header, _ = stream.Header()
	}
	timedOut := !timeout.Stop()
	if timedOut || header == nil {
		cancel()
		return nil
	}
	s := &combinedStream{
		stream:      stream,
		close:       cancel,
		credentials: credentials,
		wake:        make(chan struct{}, 1),
		unused:      sync.Pool{New: newCombinedCall},
		calls:       map[uint64]*combinedCall{},
		room:        math.MaxInt64,
	}
	if len(header.Get("date")) > 0 { // a proxy adds this header (RFC 9110, 6.6.1); a member does not send it
		s.room = proxyStreamBytes
	}
	s.peer, _ = peer.FromContext(stream.Context())
	c.running.Go(func() { s.sendAll(ctx) })
	c.running.Go(func() { s.end(s.receiveAll()) })
	return s
}

// call sends a request and waits for its response; see [connection.combine].
func (s *combinedStream) call(ctx context.Context, kind extension.ItemKind, encode func([]byte) []byte, decode func([]byte) bool) error {
	item := extension.Item{Kind: kind}
	var left time.Duration
	if deadline, ok := ctx.Deadline(); ok {
		left = time.Until(deadline)
		if left <= 0 {
			return errNotSent
		}
		item.TimeoutMs = uint64(left.Milliseconds() + 1)
	}
	c := s.unused.Get().(*combinedCall)
	item.Data = encode(c.data[:0])
	c.data = item.Data[:0] // start copies the request, so the result can use its memory
	id := s.start(c, item)
	if id == 0 {
		s.unused.Put(c)
		return errNotSent
	}
	_, timed := ctx.(*timeoutContext)
	if timed {
		c.timer.Reset(left)
	}
	var answered bool
	select {
	case answered = <-c.done:
	case <-withoutTimeout(ctx).Done():
	}
	expired := timed && !c.timer.Stop()
	if !answered { // c cannot be reused, because its result can still arrive
		s.cancel(id)
		<-ctx.Done()
		return status.FromContextError(ctx.Err()).Err()
	}
	// Do not reuse c for another call if its timer has fired. The timer's signal may still be in
	// c.done, and the next call would take it for its own timeout.
	reusable := !expired && c.err == nil && cap(c.data) <= extension.MaxBatchBytes
	if reusable {
		defer s.unused.Put(c)
	}
	return c.result(decode)
}

func (c *combinedCall) result(decode func([]byte) bool) error {
	if c.err != nil {
		return c.err
	}
	if c.kind == extension.KindResponse && decode(c.data) {
		return nil
	}
	if c.kind == extension.KindStatus {
		failure := new(spb.Status)
		err := proto.Unmarshal(c.data, failure)
		if err == nil && failure.Code != 0 {
			return status.ErrorProto(failure)
		}
	}
	return status.Error(codes.Internal, "the server has sent a malformed result")
}

// start sends or queues a call, and returns its number. It returns 0 if the stream does not accept
// the call.
func (s *combinedStream) start(c *combinedCall, item extension.Item) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retired || len(s.calls) >= extension.MaxCombinedCalls || len(item.Data) > extension.MaxItemBytes {
		return 0
	}
	s.room -= int64(len(item.Data) + callOverheadBytes)
	if s.room < 0 {
		s.spent.Store(true)
		return 0
	}
	s.lastCall++
	item.Call = s.lastCall
	s.calls[item.Call] = c
	s.enqueue(item)
	if len(s.calls) == 1 && !s.sending {
		// Send the message directly from this goroutine. The server has answered all other calls,
		// so HTTP/2 flow control cannot block the send.
		s.sending = true
		s.sendFirst()
		s.sending = false
	}
	s.wakeSender()
	return item.Call
}

// cancel requests the server to cancel a call, unless its result has already arrived.
func (s *combinedStream) cancel(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls[id] != nil {
		s.enqueue(extension.Item{Call: id, Kind: extension.KindCancel})
		s.wakeSender()
	}
}

// enqueue adds an item to the last message of the queue. The caller holds s.mu.
func (s *combinedStream) enqueue(item extension.Item) {
	if len(s.queue) == 0 || !s.queue[len(s.queue)-1].HasRoom(len(item.Data)) {
		s.queue = append(s.queue, queuedBatch{Batch: extension.NewBatch()})
	}
	last := &s.queue[len(s.queue)-1]
	last.Batch = last.Append(item)
	last.lastCall = s.lastCall
}

// wakeSender wakes the goroutine sendAll if messages are queued and no goroutine is sending them.
// The caller holds s.mu.
func (s *combinedStream) wakeSender() {
	if len(s.queue) > 0 && !s.sending {
		s.sending = true
		s.wake <- struct{}{}
	}
}

// sendFirst sends the first message of the queue. The caller holds s.mu; sendFirst unlocks it while
// it sends.
func (s *combinedStream) sendFirst() {
	first := s.queue[0]
	s.queue = slices.Delete(s.queue, 0, 1)
	// Mark the calls as sent before SendMsg starts. Otherwise [combinedStream.end] could report a
	// call as not sent although the server has received it, and the caller would send it again.
	s.lastSent = first.lastCall
	s.mu.Unlock()
	_ = s.stream.SendMsg(first.Message()) // receiveAll gets the status of a failed stream
	first.Free()                          // gRPC has copied it
	s.mu.Lock()
}

// sendAll sends the queued messages after each signal on s.wake, until ctx ends.
func (s *combinedStream) sendAll(ctx context.Context) {
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		}
		runtime.Gosched() // goroutines that are about to make a call can share the message
		s.mu.Lock()
		for len(s.queue) > 0 {
			s.sendFirst()
		}
		s.sending = false
		s.mu.Unlock()
	}
}

// receiveAll delivers results until the stream fails or ends, and returns the cause.
func (s *combinedStream) receiveAll() error {
	var batch extension.Batch
	for {
		err := s.stream.RecvMsg(&batch)
		if err == nil {
			err = s.deliver(batch)
		}
		if err != nil {
			return err
		}
	}
}

// deliver passes the results in batch to their calls. A result can arrive in several parts.
func (s *combinedStream) deliver(batch extension.Batch) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for item, err := range batch.Items() {
		if err != nil {
			return err
		}
		c := s.calls[item.Call]
		if c == nil {
			return errors.New("the server has sent a result for an unknown call")
		}
		c.data = append(c.data, item.Data...)
		if item.Kind != extension.KindPart {
			delete(s.calls, item.Call)
			c.kind = item.Kind
			c.done <- true
		}
	}
	s.closeIfUnused()
	return nil
}

// retire makes the stream reject new calls. The stream is closed after its last call has received
// its result.
func (s *combinedStream) retire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retired = true
	s.closeIfUnused()
}

func (s *combinedStream) closeIfUnused() {
	if s.retired && len(s.calls) == 0 {
		s.close()
	}
}

// end closes the stream and fails all calls that are waiting for a response.
func (s *combinedStream) end(cause error) {
	s.close()
	// Only [kv.ErrClosed] guarantees that the server has not executed the waiting calls. Any other
	// error becomes Unavailable, which means "outcome unknown".
	if !errors.Is(fromStatus(cause), kv.ErrClosed) {
		cause = status.Error(codes.Unavailable, status.Convert(cause).Message())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, c := range s.calls {
		c.err = cause
		if id > s.lastSent {
			c.err = errNotSent
		}
		c.done <- true
	}
	s.calls = nil
	s.queue = nil
	s.retired = true
	s.spent.Store(true)
}
