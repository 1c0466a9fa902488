package limits

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// logTime is the time at which a message was last logged, in seconds since 1970. It is used to
// limit how often the message is repeated.
type logTime struct{ atomic.Int64 }

// due returns true at most once per minute.
func (t *logTime) due() bool { return t.dueAfter(time.Minute) }

// dueAfter returns true at most once per interval, which must consist of whole seconds.
func (t *logTime) dueAfter(interval time.Duration) bool {
	last, now := t.Load(), time.Now().Unix()
	hasPassed := now-last >= int64(interval/time.Second) || now < last
	return hasPassed && t.CompareAndSwap(last, now)
}

// RecordInterval is the shortest time between two records of a caller's rejected requests.
const RecordInterval = 2 * time.Second

// MayRecordRejection reports whether the member may store a record of a rejected request of c. The
// interval keeps rejections cheap: otherwise a caller could cause writes at any rate.
func (l *Limits) MayRecordRejection(c gate.Client) bool {
	return l.recognize(c).lastRecord.dueAfter(RecordInterval)
}

// mayLog reports whether another log line about a caller may be written. It allows one line per
// second on average, for all callers together.
func (l *Limits) mayLog() bool {
	const logKey, logBurst = 1, 20
	_, ok := l.requestRate.reserve(logKey, time.Second, logBurst*time.Second, 0)
	return ok
}

// reject counts and logs a request that was rejected because of a limit, or because its access
// token is suspended. It returns err.
func (l *Limits) reject(s sender, err error) error {
	if n := s.rejected.Add(1); s.lastRejection.due() && l.mayLog() {
		l.log.Warn("rejected a request", "caller", s.name, "cause", err, "rejected", n, "remote", s.address())
	}
	l.refuse(s, "", "", err)
	return err
}

// AdmitHTTP counts an HTTP request, and delays it if its token exceeds its rate. It returns an
// error if the token is suspended or a rate limit rejects the request. wait is the time for the
// header Retry-After.
func (l *Limits) AdmitHTTP(r *http.Request, c gate.Client) (wait time.Duration, err error) {
	s := l.identify(r.Context(), c)
	s.class = classOfHTTP(r)
	l.assign(s)
	return l.admitRequest(r.Context(), s)
}

// Attribute lets the connection of a request to the JSON gateway count for its caller. The body
// needs memory before the gRPC method identifies the caller.
func (l *Limits) Attribute(c gate.Client) { l.assign(l.recognize(c)) }

// assign lets the connection of s count for its caller. It returns nil if it is not open.
func (l *Limits) assign(s sender) *Account {
	c := l.open.get(s.from.Conn)
	l.open.assign(c, s.caller)
	return c
}

func (l *Limits) admitRequest(ctx context.Context, s sender) (wait time.Duration, err error) {
	s.noteOrigin(s.requests.Add(1))
	own, _ := l.limitsOf(s)
	if own.Suspended {
		return 0, l.reject(s, kv.ErrTokenSuspended)
	}
	wait, ok := l.reserveRate(ctx, s, own.Rate)
	if wait == 0 {
		return 0, nil
	}
	l.limitReached("rate", cmp.Or(own.Rate, int64(l.cfg.Burst)))
	if s.resumes && !ok && wait <= maxResumptionWait {
		return 0, l.delayResumption(ctx, s)
	}
	if ok && own.Rate == 0 {
		retry.Sleep(ctx, wait)
		return 0, ctx.Err()
	}
	if ok {
		if s.lastDelay.due() && l.mayLog() {
			l.log.Warn("delayed a request: the token has reached its rate", "caller", s.name, "rate", s.class.rate(own.Rate))
		}
		l.observer.Throttled(s.identity(), own.Rate)
		retry.Sleep(ctx, wait)
		return 0, ctx.Err()
	}
	err, setting := error(kv.ErrRateLimited), "--rate-limit"
	if own.Rate > 0 {
		err, setting = fmt.Errorf("the limit of %s is %d per second: %w", s.name, s.class.rate(own.Rate), err), "the limit of the token"
	}
	err = l.reject(s, kv.WithNextStep(err, fmt.Sprintf("wait %v, or raise %s", wait.Round(time.Millisecond), setting)))
	if s.resumes {
		err = withCodeUnavailable(err)
	}
	return wait, err
}

// maxResumptionWait is the longest wait for a rate for which a call that resumes watches and leases
// is delayed. A longer one would look like a member that hangs.
const maxResumptionWait = 10 * time.Second

// withCodeUnavailable returns the status of err with a code after which etcd's clients open their
// streams again. Concord's clients still recognize err by its reason.
func withCodeUnavailable(err error) error {
	refusal := status.Convert(etcdapi.StatusOf(err)).Proto()
	refusal.Code = int32(codes.Unavailable)
	refusal.Message = err.Error() // etcd's client would derive the old code from etcd's message
	return status.ErrorProto(refusal)
}

// delayResumption waits for the rate limit of s without a limit on the time. It returns errBusy if
// the connection already has many delayed calls.
func (l *Limits) delayResumption(ctx context.Context, s sender) error {
	if c := l.open.get(s.from.Conn); c != nil {
		if !acquire(&c.delayed, fewCalls) {
			return l.reject(s, errBusy)
		}
		defer c.delayed.Add(-1)
	}
	return l.awaitRate(ctx, s)
}

// awaitRate blocks until the rate limit of s allows a request.
func (l *Limits) awaitRate(ctx context.Context, s sender) error {
	for {
		own, _ := l.limitsOf(s)
		if own.Suspended {
			return l.reject(s, kv.ErrTokenSuspended)
		}
		wait, ok := l.reserveRate(ctx, s, own.Rate)
		if wait > 0 && !retry.Sleep(ctx, wait) {
			return context.Cause(ctx)
		}
		if ok {
			return nil
		}
	}
}

// acquire increments count, unless it would exceed limit. A limit of 0 means no limit.
func acquire(count *atomic.Int64, limit int64) bool {
	if count.Add(1) > limit && limit > 0 {
		count.Add(-1)
		return false
	}
	return true
}

// addStream counts a new stream for the caller s. It returns an error if the caller has reached its
// limit of streams.
func (l *Limits) addStream(s sender) error {
	if !acquire(&s.streams, int64(l.cfg.Streams)) {
		l.limitReached("streams", int64(l.cfg.Streams))
		return kv.ErrTooManyStreams
	}
	return nil
}

// OpenEvents counts a new HTTP event stream towards the client's limits for streams and for
// watches. Call release() when the stream ends. If a limit is exceeded, OpenEvents returns an
// error, which must be passed to [Limits.Failed].
func (l *Limits) OpenEvents(ctx context.Context, client gate.Client) (release func(), err error) {
	s := l.identify(ctx, client)
	if err := l.addStream(s); err != nil {
		return nil, err
	}
	remove, err := l.addWatch(ctx, s)
	if err != nil {
		s.streams.Add(-1)
		return nil, err
	}
	return func() {
		remove()
		s.streams.Add(-1)
	}, nil
}

func (l *Limits) AddWatch(ctx context.Context, client gate.Client) (remove func(), err error) {
	s := l.identify(ctx, client)
	remove, err = l.addWatch(ctx, s)
	if err != nil && ctx.Err() == nil {
		return nil, l.reject(s, err)
	}
	return remove, err
}

func (l *Limits) addWatch(ctx context.Context, s sender) (remove func(), err error) {
	c, count := l.assign(s), &s.watches
	if err := l.awaitShare(ctx, c, watchMemory, kv.ErrTooManyWatches); err != nil {
		return nil, err
	}
	own, _ := l.limitsOf(s)
	if limit := cmp.Or(own.Watches, int64(l.cfg.Watches)); !acquire(count, limit) {
		l.limitReached("watches", limit)
		if own.Watches > 0 {
			return nil, fmt.Errorf("the limit of %s is %d: %w", s.name, limit, kv.ErrTooManyWatches)
		}
		return nil, kv.ErrTooManyWatches
	}
	if c == nil {
		return func() { count.Add(-1) }, nil
	}
	c.usage.add(watchMemory)
	return func() {
		count.Add(-1)
		c.usage.add(-watchMemory)
	}, nil
}
