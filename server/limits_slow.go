package server

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/kv"
)

// slowReaderChecks is how often the server checks for blocked writes within the duration
// [ClientLimits.SlowReader].
const slowReaderChecks = 4

// slowReaders aborts writes that block for too long because the client does not read. To keep
// writes fast, it uses the counter in the field tick instead of the system clock. A write then
// needs only one atomic store when it starts and one when it ends.
type slowReaders struct {
	interval time.Duration
	// tick is a coarse clock for pendingWrite.since. It advances once per interval.
	tick atomic.Uint64

	mu     sync.Mutex
	writes map[*pendingWrite]struct{}
}

// pendingWrite tracks a write that blocks while the client does not read the responses.
type pendingWrite struct {
	since atomic.Uint64 // tick+1 at the start of the blocked write; 0 while nothing is written
	abort func()        // ends the stream or connection; called once
}

func newSlowReaders(most time.Duration) *slowReaders {
	return &slowReaders{interval: max(most/slowReaderChecks, time.Millisecond), writes: map[*pendingWrite]struct{}{}}
}

func (p *slowReaders) begin(w *pendingWrite) { w.since.Store(p.tick.Load() + 1) }
func (w *pendingWrite) end()                 { w.since.Store(0) }

// add monitors w for blocked writes until forget is called.
func (p *slowReaders) add(w *pendingWrite) (forget func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writes[w] = struct{}{}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.writes, w)
	}
}

// run aborts blocked writes periodically until ctx ends.
func (p *slowReaders) run(ctx context.Context) error {
	tick := time.NewTicker(p.interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			p.check()
		}
	}
}

// The method check aborts each write that has been blocked for slowReaderChecks check intervals.
func (p *slowReaders) check() {
	now := p.tick.Add(1)
	var late []*pendingWrite
	p.mu.Lock()
	for w := range p.writes {
		if since := w.since.Load(); since != 0 && now >= since+slowReaderChecks {
			late = append(late, w)
			delete(p.writes, w)
		}
	}
	p.mu.Unlock()
	for _, w := range late {
		w.abort()
	}
}

// endsWithContext lists the gRPC methods whose handler returns when the context of the stream ends.
// The handlers of other methods can block in SendMsg until the stream itself ends. serveStream
// therefore does not wait for those handlers after the context has ended.
var endsWithContext = map[string]bool{
	"/etcdserverpb.Watch/Watch":          true,
	"/etcdserverpb.Lease/LeaseKeepAlive": true,
	"/concord.KVStream/Range":            true,
	"/concord.KVStream/Put":              true,
	"/concord.KVStream/DeleteRange":      true,
	"/concord.KVStream/Txn":              true,
}

// serveStream runs the handler of a stream, and cancels it if the client stops reading responses.
func (l *limits) serveStream(name string, serve func(grpc.ServerStream) error, stream grpc.ServerStream, key uint64) error {
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	s := &limitedStream{ServerStream: stream, ctx: ctx, limits: l, key: key}
	s.pendingWrite.abort = func() { cancel(kv.ErrSlowReader) }
	defer l.slowReaders.add(&s.pendingWrite)()
	var err error
	if endsWithContext[name] {
		err = serve(s)
	} else {
		done := make(chan error, 1)
		l.streamHandlers.Go(func() { done <- serve(s) })
		select {
		case err = <-done:
		case <-ctx.Done():
			if context.Cause(ctx) != error(kv.ErrSlowReader) {
				err = <-done // the client ended the stream, so every send fails
			}
		}
	}
	if context.Cause(ctx) == error(kv.ErrSlowReader) {
		l.limitReached("slow reader", int64(l.cfg.SlowReader))
		l.log.Info("closed a response stream: the client does not read the responses",
			"method", name, "remote", addressOfPeer(etcdapi.OriginOf(ctx).Addr))
		return etcdapi.StatusOf(kv.ErrSlowReader)
	}
	return err
}

type limitedStream struct {
	grpc.ServerStream
	ctx           context.Context
	limits        *limits
	key           uint64
	pendingWrite  pendingWrite
	receivedFirst bool // the first message arrived, which belongs to the call itself
}

// Context returns the context of the stream, which also ends if the client does not read the responses.
func (s *limitedStream) Context() context.Context { return s.ctx }

func (s *limitedStream) SendMsg(m any) error {
	s.limits.slowReaders.begin(&s.pendingWrite)
	err := s.ServerStream.SendMsg(m)
	s.pendingWrite.end()
	return err
}

// RecvMsg implements [grpc.ServerStream]. It delays messages above the rate
// limit, because each message on a stream is a request.
func (s *limitedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	if !s.receivedFirst {
		s.receivedFirst = true
		return nil
	}
	return s.limits.waitForRate(s.ctx, s.key)
}
