package limits

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/kv"
)

const (
	// SmallMessage is the size in bytes up to which the server accepts a message without checking
	// how much memory it needs. Such a message is no larger than the buffers of its connection, and
	// uses at most about 2 MiB when it is decoded.
	SmallMessage = 16 << 10
	// LargeMessage is a size in bytes. A larger request must wait until it can reserve memory from
	// [Limits.Requests].
	LargeMessage = 256 << 10
	// RequestCopies is a factor: a large gRPC request needs this many times its size in memory. The
	// server holds both the received bytes and the decoded message.
	RequestCopies = 2
	// requestCopiesJSON is the memory that an HTTP request needs, as a multiple of the size of its
	// body.
	requestCopiesJSON = 4
	// peakCopies is RequestCopies plus the copy in which the codec joins the frames of a message.
	peakCopies = RequestCopies + 1
)

// checkSize refuses a request whose copies would exceed the memory limit even if it ran alone.
func (l *Limits) checkSize(size, copies int64) error {
	if l.opts.Stats == nil || size <= LargeMessage {
		return nil
	}
	most := l.memoryUsage().Limit / copies
	if most == 0 || size <= most {
		return nil
	}
	err := fmt.Errorf("%w: the memory limit of this member permits requests of %d MiB; nothing was done", kv.ErrNoMemory, most>>20)
	return kv.WithNextStep(err, "send smaller requests, or raise --memory-limit")
}

// reserveRequest waits until there is memory for a large request. If arriving is not nil, the first
// part of the request uses memory meanwhile, and the limit for such parts can refuse the request.
func (l *Limits) reserveRequest(ctx context.Context, from *Account, size int64, arriving *Source) (r *Reservation, err error) {
	r = l.Requests.TryReserve(from, size)
	switch {
	case r != nil:
	case arriving == nil:
		r, err = l.Requests.Reserve(ctx, from, size)
	default:
		r, err = l.reserveUnlessRefused(ctx, from, size, arriving)
	}
	if err != nil {
		return nil, err
	}
	r.uploading.Store(true)
	return r, nil
}

// collectBefore frees the copies of earlier requests before one that has reserved size bytes. No
// pool counts them, and on a busy machine, a collection in the background can outlast several
// requests. For smaller ones, the reserve of the memory limit is enough.
func (l *Limits) collectBefore(size int64) {
	if l.opts.Stats == nil {
		return
	}
	limit := resources.Budget(l.memoryUsage().Limit)
	if limit > 0 && size > limit.Reserve() {
		resources.MakeRoomFor(size * peakCopies / RequestCopies)
	}
}

// reserveBeforeBody is reserveRequest for an HTTP request that holds only its connection. Above its
// share it may not wait, or the server would have to close connections to admit further ones.
func (l *Limits) reserveBeforeBody(ctx context.Context, from *Account, size int64) (*Reservation, error) {
	mustWait := l.Requests.Waiting() > 0
	if mustWait && from != nil && !from.fits(0) {
		l.limitReached("waiting", l.open.budget.Load())
		return nil, kv.ErrOverloaded
	}
	most := l.maxWaitingUploads()
	if !acquire(&l.waitingUploads, most) {
		l.limitReached("waiting", most)
		return nil, kv.ErrOverloaded
	}
	defer l.waitingUploads.Add(-1)
	return l.reserveRequest(ctx, from, size, nil)
}

// maxWaitingUploads leaves half of the connections and file descriptors to other requests.
func (l *Limits) maxWaitingUploads() int64 {
	connections := math.MaxInt
	for _, limit := range []int{l.opts.Connections, l.open.descriptors} {
		if limit > 0 {
			connections = min(connections, limit)
		}
	}
	return int64(max(1, connections/2))
}

func (l *Limits) reserveUnlessRefused(ctx context.Context, from *Account, size int64, arriving *Source) (*Reservation, error) {
	if l.incomplete.isCrowded() {
		return nil, l.RefuseArrival()
	}
	arriving.heldBack.Store(true)
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(arriving.refused, cancel)()
	r, err := l.Requests.Admit(waiting, from, size)
	if err != nil && arriving.refused.Err() != nil {
		return nil, l.RefuseArrival()
	}
	return r, err
}

// RefuseArrival reports that a request has found no memory in which it could arrive or wait. It
// returns the error for the client.
func (l *Limits) RefuseArrival() error {
	l.limitReached("arriving", l.cfg.ArrivingBytes)
	return kv.ErrOverloaded
}

// largeBody is the body of an HTTP request. Before it reads more than LargeMessage bytes, it waits
// until there is memory for the complete request.
type largeBody struct {
	io.ReadCloser
	limits  *Limits
	request *http.Request
	control *http.ResponseController
	// arriving is nil until [Limits.LimitBody] is called, which happens only for routes that check
	// the caller before they read a large body.
	arriving *Source

	read    int64
	checked int64 // the largest size that checkSize has accepted
	waited  time.Duration
	memory  *Reservation
	refused bool // before its first byte
}

// DelayLargeBodies delays large HTTP requests until there is memory for them. It ignores the
// requests for which isStream returns true, because their bodies consist of many messages.
func (l *Limits) DelayLargeBodies(next http.Handler, isStream func(*http.Request) bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isSmall := r.ContentLength >= 0 && r.ContentLength <= LargeMessage
		if r.Body == nil || isSmall || isStream(r) {
			next.ServeHTTP(w, r)
			return
		}
		b := &largeBody{limits: l, ReadCloser: r.Body, request: r, control: http.NewResponseController(w)}
		defer b.release()
		r.Body = b
		next.ServeHTTP(w, r)
	})
}

func (b *largeBody) Read(p []byte) (int, error) {
	if size := max(b.request.ContentLength, b.read); size > b.checked+LargeMessage {
		if err := b.limits.checkSize(size, requestCopiesJSON); err != nil {
			return 0, err
		}
		b.checked = size
	}
	// A request that waits before its first byte needs no memory for incomplete messages.
	announcesLarge := b.arriving != nil && b.request.ContentLength > LargeMessage
	if b.memory == nil && (announcesLarge || b.read >= LargeMessage) {
		if err := b.wait(); err != nil {
			return 0, err
		}
	}
	if b.memory == nil {
		p = p[:min(int64(len(p)), LargeMessage-b.read)]
	}
	n, err := b.ReadCloser.Read(p)
	b.read += int64(n)
	if b.memory != nil {
		if c := b.memory.conn; c != nil {
			c.largeBytes.Add(int64(n))
		}
		if err != nil {
			b.memory.Transferred()
		}
	}
	return n, err
}

// wait blocks until it has reserved memory for the request. If the request has no Content-Length,
// its size is unknown, so wait reserves the whole pool.
func (b *largeBody) wait() (err error) {
	size := b.limits.Requests.max
	if b.request.ContentLength > 0 {
		size = requestCopiesJSON * b.request.ContentLength
	}
	c := b.limits.open.get(gate.ConnOfRequest(b.request.Context()))
	start := time.Now()
	if b.read == 0 {
		b.memory, err = b.limits.reserveBeforeBody(b.request.Context(), c, size)
		b.refused = errors.Is(err, kv.ErrOverloaded)
	} else {
		b.memory, err = b.limits.reserveRequest(b.request.Context(), c, size, b.arriving)
	}
	if err == nil && b.request.ContentLength > 0 {
		b.limits.collectBefore(size)
	}
	b.waited += time.Since(start)
	_ = b.control.SetReadDeadline(time.Now().Add(bodyGrace)) // the old deadline may have passed
	return err
}

func (b *largeBody) release() {
	if b.memory != nil {
		b.limits.Requests.Release(b.memory)
	}
	if b.refused && b.request.Header.Get("Expect") == "" {
		// net/http would close the connection, and a client that still sends could miss the
		// response. The read deadline from wait limits the time.
		_, _ = io.Copy(io.Discard, b.ReadCloser)
	}
}
