package grpcwire

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/server/limits"
)

// Constants of HTTP/2 (RFC 9113, sections 3.4, 4.1 and 6) and of gRPC's
// Length-Prefixed-Message ("gRPC over HTTP2").
const (
	frameHeader   = 9
	prefaceRest   = 24 - len(Preface) // length of the connection preface after Preface
	messagePrefix = 5

	frameData, frameHeaders, frameReset, frameGoAway = 0, 1, 3, 7
	flagEndStream, flagPadded                        = 1, 8
)

// These constants estimate gRPC's memory for partly received messages, in bytes. PendingCallMemory
// covers the goroutine and the headers of a call that waits for its first message. frameOverhead
// covers the bookkeeping for one HTTP/2 DATA frame, without its buffer.
// Source: grpc-go 1.86, framer.readDataFrame.
const (
	PendingCallMemory = 4 << 10
	frameOverhead     = 128
)

// FrameMemory returns the memory that gRPC uses for a DATA frame of n bytes.
func FrameMemory(n int) int64 {
	if n == 0 {
		return 0
	}
	return bufferSize(int64(n)) + frameOverhead
}

// bufferSize returns the size of the buffer that is allocated for n bytes. Sizes above 1 KiB are
// rounded up, because the buffer pools offer only a few sizes. See messagePool, and
// mem.defaultBufferPoolSizeExponents in grpc-go 1.86.
func bufferSize(n int64) int64 {
	switch {
	case n <= 1<<10:
		return n
	case n <= 4<<10:
		return 4 << 10
	}
	return max(16<<10, int64(1)<<bits.Len64(uint64(n-1)))
}

// frameReader finds the boundaries of HTTP/2 frames in one direction of a connection.
// Only the goroutine that reads (or writes) the connection uses the frameReader.
type frameReader struct {
	header      [frameHeader]byte
	headerRead  int // bytes of header
	payloadLeft int // bytes that follow of the current frame's payload
}

// next reads from b up to the end of the current frame header or frame payload. It returns the
// payload bytes that it has read, and the unread part of b. The third result is true if it has just
// completed a header (f.header).
func (f *frameReader) next(b []byte) (piece, rest []byte, header bool) {
	if f.payloadLeft > 0 {
		n := min(f.payloadLeft, len(b))
		f.payloadLeft -= n
		return b[:n], b[n:], false
	}
	n := copy(f.header[f.headerRead:], b)
	f.headerRead += n
	if f.headerRead < frameHeader {
		return nil, b[n:], false
	}
	f.headerRead, f.payloadLeft = 0, f.length()
	return nil, b[n:], true
}

func (f *frameReader) length() int {
	return int(f.header[0])<<16 | int(f.header[1])<<8 | int(f.header[2])
}
func (f *frameReader) frameType() byte  { return f.header[3] }
func (f *frameReader) endsStream() bool { return f.header[4]&flagEndStream != 0 }
func (f *frameReader) isPadded() bool   { return f.header[4]&flagPadded != 0 }
func (f *frameReader) streamID() uint32 { return binary.BigEndian.Uint32(f.header[5:]) &^ (1 << 31) }

// Parser measures the memory that gRPC uses for the partly received messages of one connection.
// gRPC neither limits nor reports this memory, so Parser inspects the HTTP/2 frames in both
// directions.
//
// Parser also tells a [Receiver] the size of a message before gRPC reads it. It changes no frame.
type Parser struct {
	// Set by NewParser, then read only.
	internals *Internals
	account   *limits.Account
	source    *limits.Source

	fromClient, fromServer frameReader
	registered             bool // only used by the goroutine that reads the connection
	// hasStreams is true once any gRPC stream on this connection tracks the memory of its send
	// queue; see [queuedStream]. The parser counts the bytes of sent DATA frames only if hasStreams
	// is true.
	hasStreams atomic.Bool

	mu      sync.Mutex              // guards the fields below
	calls   map[uint32]*pendingCall // calls in progress, by stream ID
	spare   *pendingCall            // an ended call, for reuse
	memory  int64                   // of the incomplete messages that have no source of their own
	full    bool                    // a request has exceeded the limit for incomplete messages
	closed  bool
	backlog backlog
	// current is the call whose DATA frame is being read, or nil if this call has ended.
	current *pendingCall
	// padding is the length of the frame's padding. It is -1 until the Pad Length has been read.
	padding int
}

type pendingCall struct {
	complete    bool // the client sends no more messages
	memory      int64
	messageLeft int64 // bytes that are missing of the current message, without its prefix
	messageSize uint32
	prefixRead  int                 // bytes of the message prefix
	reservation *limits.Reservation // of the current message, or nil
	// arriving counts the current message if the server can refuse it by itself. Otherwise it is
	// nil.
	arriving  *limits.Source
	responded bool // the handler of a call with one request has returned
	isBacklog bool

	messageBytes int64 // size of the current message
	queues       callQueues
	messages     messageCounts
}

// NewParser returns the parser for a connection from which [Preface] has already been read. The
// caller passes all further data to OnRead and OnWrite, and calls Close at the end.
func (in *Internals) NewParser(account *limits.Account) *Parser {
	i := &Parser{
		internals: in, account: account, source: account.NewSource(),
		fromClient: frameReader{payloadLeft: prefaceRest}, calls: map[uint32]*pendingCall{},
		backlog: backlog{shrunk: make(chan struct{}, 1)},
	}
	account.TrackUnsent(i.hasUnsent)
	return i
}

// hasUnsent reports whether gRPC holds a response. Without the IDs of the streams, it assumes so.
func (i *Parser) hasUnsent() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, c := range i.calls {
		if c.responded || c.queues.responses.length > 0 {
			return true
		}
	}
	return !i.internals.countsQueues()
}

// OnRead reads the HTTP/2 frames that the client sent, and returns the rest that gRPC must not see
// yet, because of the backlog. Only one goroutine may call OnRead.
func (i *Parser) OnRead(b []byte) (rest []byte) {
	i.mu.Lock()
	// A backlog that outlasts a pause does not wait for the CPU, so short reads would only delay.
	mayStop := i.backlog.count < maxBacklog
	for len(b) > 0 {
		var piece []byte
		var header bool
		piece, b, header = i.fromClient.next(b)
		if header {
			i.frameStart()
		} else if i.current != nil {
			i.payload(piece)
		}
		if i.fromClient.payloadLeft == 0 && i.fromClient.headerRead == 0 {
			i.frameEnd()
			if mayStop && i.backlog.count >= stopBacklog {
				break
			}
		}
	}
	full, holds := i.source.Count(i.memory) || i.full, i.memory > 0
	i.full = false
	i.mu.Unlock()
	if holds && !i.registered {
		i.registered = true
		i.source.Register()
	}
	if full {
		i.source.Enforce()
	}
	return b
}

func (i *Parser) frameStart() {
	f := &i.fromClient
	switch f.frameType() {
	case frameHeaders:
		if i.calls[f.streamID()] == nil {
			c := i.spare
			i.spare = nil
			if c == nil {
				c = new(pendingCall)
			}
			i.calls[f.streamID()] = c
			i.backlog.set(c, true)
			i.account.SetCalls(len(i.calls))
			i.charge(c, PendingCallMemory+int64(f.length()))
		}
	case frameData:
		i.current = i.calls[f.streamID()]
		if i.current != nil && i.current.complete {
			i.current = nil
		}
		if c := i.current; c != nil && c.reservation == nil {
			i.charge(c, FrameMemory(f.length()))
		}
		i.padding = 0
		if f.isPadded() {
			i.padding = -1
		}
	}
}

func (i *Parser) frameEnd() {
	i.current = nil
	switch kind := i.fromClient.frameType(); {
	case kind == frameReset:
		i.endCall(i.fromClient.streamID())
	case i.fromClient.endsStream() && (kind == frameData || kind == frameHeaders):
		if c := i.calls[i.fromClient.streamID()]; c != nil {
			i.discharge(c)
			if c.messageLeft > 0 && !c.complete { // gRPC keeps a truncated message too
				i.queueRequest(c, c.messageBytes-c.messageLeft)
			}
			c.complete = true
			c.messages.wake()
			if kind == frameHeaders { // a request without a body, such as GET, is no gRPC call
				i.account.Refused("it sends requests other than gRPC over HTTP/2", limits.ProtocolAdvice)
			}
		}
	}
}

func (i *Parser) charge(c *pendingCall, n int64) {
	c.memory += n
	if c.arriving == nil {
		i.memory += n
	} else if c.arriving.Count(c.memory) {
		i.full = true
	}
}

// discharge stops counting the current message of c as an incomplete one.
func (i *Parser) discharge(c *pendingCall) {
	if c.arriving == nil {
		i.memory -= c.memory
	} else {
		c.arriving.Release()
	}
	c.memory, c.arriving = 0, nil
}

// separate counts the announced message of c by itself, if the server can refuse it. A refusal ends
// the stream and promises that nothing was done, so no earlier request of the stream may be
// running.
func (i *Parser) separate(c *pendingCall) {
	isFirstRequest := c.messages.arrived == 0
	if c.messageBytes <= limits.SmallMessage || !isFirstRequest || i.closed || !i.internals.countsQueues() {
		return
	}
	memory := c.memory
	i.discharge(c)
	i.source.Count(i.memory)
	c.arriving = i.account.NewRequest()
	i.charge(c, memory)
}

func (i *Parser) endCall(stream uint32) {
	if c := i.calls[stream]; c != nil {
		i.discharge(c)
		if c.queues.counted != 0 {
			i.account.AddQueued(-c.queues.counted)
		}
		c.messages.wake()
		i.backlog.set(c, false)
		delete(i.calls, stream)
		i.account.SetCalls(len(i.calls))
		*c = pendingCall{}
		i.spare = c
	}
}

// payload finds the boundaries of gRPC messages in a piece of the payload of a DATA frame.
func (i *Parser) payload(piece []byte) {
	if i.padding < 0 {
		i.padding, piece = int(piece[0]), piece[1:]
	}
	// Remove the frame's trailing padding from piece.
	if more := i.padding - i.fromClient.payloadLeft; more > 0 {
		piece = piece[:max(0, len(piece)-more)]
	}
	c := i.current
	for len(piece) > 0 {
		if c.messageLeft == 0 {
			if c.prefixRead > 0 { // the first byte is the compression flag
				c.messageSize = c.messageSize<<8 | uint32(piece[0])
			}
			c.prefixRead++
			piece = piece[1:]
			if c.prefixRead < messagePrefix {
				continue
			}
			c.messageLeft, c.prefixRead, c.messageSize = int64(c.messageSize), 0, 0
			c.messageBytes = c.messageLeft
			i.separate(c)
			c.messages.announced++
			c.messages.wake()
		} else {
			n := min(c.messageLeft, int64(len(piece)))
			c.messageLeft -= n
			piece = piece[n:]
			if c.reservation != nil {
				i.account.ReceivedLarge(n)
			}
		}
		if c.messageLeft == 0 { // the message is complete
			i.discharge(c)
			i.requestArrived(c)
			if c.reservation != nil {
				c.reservation.Transferred()
				c.reservation = nil
			}
			if len(piece) > 0 || i.fromClient.payloadLeft > i.padding {
				i.charge(c, FrameMemory(i.fromClient.length())) // this frame also contains the start of the next message
			}
		}
	}
}

// OnWrite parses the HTTP/2 frames that the server sent, and removes the calls that have ended.
// Only one goroutine may call it.
func (i *Parser) OnWrite(b []byte) {
	for len(b) > 0 {
		var header bool
		var payload []byte
		payload, b, header = i.fromServer.next(b)
		if !header {
			// gRPC tells only the client why it closes the connection.
			if i.fromServer.frameType() == frameGoAway && bytes.HasSuffix(payload, []byte("too_many_pings")) {
				i.account.Refused("it sends too many keep-alive pings", "raise the keep-alive interval of this client")
			}
			continue
		}
		kind := i.fromServer.frameType()
		if kind == frameData && i.hasStreams.Load() {
			i.responseWritten(i.fromServer.streamID(), i.fromServer.length())
		}
		if kind == frameReset || i.fromServer.endsStream() && (kind == frameHeaders || kind == frameData) {
			i.mu.Lock()
			if c := i.calls[i.fromServer.streamID()]; c != nil && c == i.current {
				i.current = nil // gRPC discards the rest of this frame
			}
			i.endCall(i.fromServer.streamID())
			i.source.Count(i.memory)
			i.mu.Unlock()
		}
	}
}

// Close stops counting the incomplete messages when the connection has ended.
func (i *Parser) Close() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.closed = true
	i.backlog.wakeReader()
	for _, c := range i.calls {
		i.discharge(c)
	}
	i.source.Release()
}
