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
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

const (
	// proxyStreamBytes limits the data of a stream through a proxy. For a proxy, a stream is one request, and nginx
	// ends a request after 1 MiB by default.
	proxyStreamBytes = 1_000_000
	// callOverheadBytes is an upper bound for the framing of a call and its cancellation.
	callOverheadBytes = 128
)

// combinedStream sends the calls of many goroutines in few messages; see the method Combined in api/kvstream.proto.
type combinedStream struct {
	// Set by openCombined, then read only.
	stream      grpc.ClientStream
	close       context.CancelFunc
	peer        *peer.Peer
	credentials *map[string]string // the stream has sent this token
	// wake tells sendAll that messages wait.
	wake chan struct{}

	// spent is true if the stream has ended or has no room for a call. It changes only under mu.
	spent atomic.Bool

	mu sync.Mutex
	// calls contains each call until its result arrives, also a canceled call.
	calls map[uint64]*combinedCall
	// lastCall is the number of the newest call. The server may have received the calls up to lastSent.
	lastCall, lastSent uint64
	// room is the number of bytes that the stream may still carry.
	room int64
	// queue contains the unsent messages. spare is an empty buffer for the next one.
	queue []queuedBatch
	spare extension.Batch
	// sending is true while a goroutine is responsible for the queue.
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
	// done wakes the caller when the result has arrived or the stream has failed. Only then may it read the other fields.
	done chan struct{}
	kind extension.ItemKind // whether data is a response or an error status
	data []byte
	err  error // set if the stream has failed before the result arrived
}

// openCombined opens a stream. It returns nil if the server does not accept it.
func openCombined(c *connection) *combinedStream {
	ctx, cancel := context.WithCancel(context.Background())
	timeout, credentials := time.AfterFunc(streamPeriod, cancel), c.session.current()
	stream, err := c.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, extension.CombinedMethod)
	var header metadata.MD // stays nil if the server rejects the stream
	if err == nil {
		header, _ = stream.Header()
	}
	if !timeout.Stop() || header == nil {
		cancel()
		return nil
	}
	s := &combinedStream{
		stream: stream, close: cancel, credentials: credentials, wake: make(chan struct{}, 1), calls: map[uint64]*combinedCall{},
		room: math.MaxInt64,
	}
	if len(header.Get("date")) > 0 { // a proxy adds this header (RFC 9110, 6.6.1); a member does not send it
		s.room = proxyStreamBytes
	}
	s.peer, _ = peer.FromContext(stream.Context())
	c.running.Go(func() { s.sendAll(ctx) })
	c.running.Go(func() { s.end(s.receiveAll()) })
	return s
}

// call sends a request and waits for its response. It returns errNotSent if the request needs a unary call.
func (s *combinedStream) call(ctx context.Context, kind extension.ItemKind, request, response proto.Message, opts []grpc.CallOption) error {
	if proto.Size(request) > extension.MaxItemBytes {
		return errNotSent
	}
	data, err := proto.MarshalOptions{UseCachedSize: true}.Marshal(request)
	if err != nil {
		return errNotSent // gRPC reports the error
	}
	item, c := extension.Item{Kind: kind, Data: data}, &combinedCall{done: make(chan struct{}, 1)}
	if deadline, ok := ctx.Deadline(); ok {
		item.TimeoutMs = uint64(max(0, time.Until(deadline).Milliseconds()) + 1)
	}
	id := s.start(c, item)
	if id == 0 {
		return errNotSent
	}
	select {
	case <-c.done:
		if err = c.result(response); errors.Is(err, errNotSent) {
			return err
		}
	case <-ctx.Done():
		s.cancel(id)
		err = status.FromContextError(ctx.Err()).Err()
	}
	for _, o := range opts {
		if o, ok := o.(grpc.PeerCallOption); ok {
			*o.PeerAddr = *s.peer
		}
	}
	return err
}

func (c *combinedCall) result(response proto.Message) error {
	if c.err != nil {
		return c.err
	}
	if c.kind == extension.KindResponse && proto.Unmarshal(c.data, response) == nil {
		return nil
	}
	if failure := new(spb.Status); c.kind == extension.KindStatus && proto.Unmarshal(c.data, failure) == nil && failure.Code != 0 {
		return status.ErrorProto(failure)
	}
	return status.Error(codes.Internal, "the server has sent a malformed result")
}

// start sends or queues a call, and returns its number. It returns 0 if the stream accepts no call.
func (s *combinedStream) start(c *combinedCall, item extension.Item) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retired || len(s.calls) >= extension.MaxCombinedCalls {
		return 0
	}
	if s.room -= int64(len(item.Data) + callOverheadBytes); s.room < 0 {
		s.spent.Store(true)
		return 0
	}
	s.lastCall++
	item.Call, s.calls[s.lastCall] = s.lastCall, c
	s.enqueue(item)
	if len(s.calls) == 1 && !s.sending {
		// The server has answered all other calls, so flow control cannot block this message.
		s.sending = true
		s.sendFirst()
		s.sending = false
	}
	s.wakeSender()
	return item.Call
}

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
		s.queue, s.spare = append(s.queue, queuedBatch{Batch: s.spare}), nil
	}
	last := &s.queue[len(s.queue)-1]
	last.Batch, last.lastCall = last.Append(item), s.lastCall
}

// wakeSender makes sendAll responsible for the queue if no goroutine is. The caller holds s.mu.
func (s *combinedStream) wakeSender() {
	if len(s.queue) > 0 && !s.sending {
		s.sending = true
		s.wake <- struct{}{}
	}
}

// sendFirst sends the first message of the queue. The caller holds s.mu, which is unlocked meanwhile.
func (s *combinedStream) sendFirst() {
	first := s.queue[0]
	s.queue, s.lastSent = slices.Delete(s.queue, 0, 1), first.lastCall
	s.mu.Unlock()
	_ = s.stream.SendMsg(first.Message()) // receiveAll gets the status of a failed stream
	s.mu.Lock()
	s.spare = first.Batch[:0] // gRPC has copied it
}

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

func (s *combinedStream) receiveAll() error {
	for {
		batch, err := extension.ReceiveBatch(s.stream)
		if err == nil {
			err = s.deliver(batch)
		}
		if err != nil {
			return err
		}
	}
}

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
		if c.data == nil && item.Kind != extension.KindPart {
			c.data = item.Data
		} else {
			c.data = append(c.data, item.Data...)
		}
		if item.Kind != extension.KindPart {
			delete(s.calls, item.Call)
			c.kind = item.Kind
			c.done <- struct{}{}
		}
	}
	s.closeIfUnused()
	return nil
}

// retire closes the stream after its calls.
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

// end ends the calls that have no result. Only the status "server stopped" means that none of them was executed.
func (s *combinedStream) end(cause error) {
	s.close()
	if !errors.Is(fromStatus(cause), kv.ErrClosed) {
		cause = status.Error(codes.Unavailable, status.Convert(cause).Message())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, c := range s.calls {
		if c.err = cause; id > s.lastSent {
			c.err = errNotSent
		}
		c.done <- struct{}{}
	}
	s.calls, s.queue, s.retired = nil, nil, true
	s.spent.Store(true)
}
