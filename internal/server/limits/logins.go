package limits

import (
	"context"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
)

const (
	// maxDelayedLogins is the maximum number of logins that are delayed at the same time. Further
	// logins are checked without delay; the cost of the password hash limits their rate.
	maxDelayedLogins = 1000
	// maxLoginSources is the number of addresses above which a new address replaces an old one.
	maxLoginSources = 1 << 14
)

// loginLimiter limits the guessing of passwords. An address may run only as many attempts at once
// as could all fail without a penalty. Further attempts wait for their results, so parallel wrong
// passwords have the same limit as sequential ones, and parallel right ones all succeed.
//
// Addresses of this machine can be delayed, but are never rejected.
type loginLimiter struct {
	epoch time.Time
	// users contains the failures of each name: the last time in "value", and the count in "extra".
	users   *callerTable
	delayed chan struct{}

	mu      sync.Mutex
	sources map[address]*loginSource
}

// loginSource is an address with current attempts or with failures.
type loginSource struct {
	from address
	// first is held by the attempt that runs next. That attempt waits for a signal in ended.
	first, ended chan struct{}

	// Guarded by loginLimiter.mu.
	failures addressFailures
	attempts int // waiting or running
	running  int64
}

func newLoginLimiter() *loginLimiter {
	return &loginLimiter{
		epoch: time.Now(), users: newCallerTable(), delayed: make(chan struct{}, maxDelayedLogins), sources: map[address]*loginSource{},
	}
}

func (l *loginLimiter) now() time.Duration { return time.Since(l.epoch) }

// attempt admits, delays or rejects a login. If the login is admitted, the caller must check the
// password, and call done exactly once with the result.
func (l *loginLimiter) attempt(ctx context.Context, user string, from address) (done func(right bool), err error) {
	name := l.users.key('u', user)
	s, failed := l.enter(from, name)
	if !from.isLocal() {
		err = failed.rejection(l.now())
	}
	// Without the second condition, failures elsewhere would lock out clients with a short timeout.
	if err == nil && failed.count > 0 {
		err = l.delay(ctx, name)
	}
	if err == nil {
		err = l.start(ctx, s, name)
	}
	if err != nil {
		l.leave(s)
		return nil, err
	}
	return func(right bool) {
		l.finish(s, name, right)
		l.leave(s)
	}, nil
}

// enter returns the state of an address, which stays in use until leave, and its failures of a name.
func (l *loginLimiter) enter(from address, name uint64) (*loginSource, failures) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.sources[from]
	if s == nil {
		if len(l.sources) >= maxLoginSources {
			l.evict()
		}
		s = &loginSource{from: from, first: make(chan struct{}, 1), ended: make(chan struct{}, 1)}
		l.sources[from] = s
	}
	s.attempts++
	return s, s.failures.of(name, l.now())
}

// evict forgets the address with the oldest failure among a random few. The caller holds l.mu.
func (l *loginLimiter) evict() {
	var oldest *loginSource
	compared := 0
	for _, s := range l.sources {
		if s.attempts > 0 {
			continue
		}
		if oldest == nil || s.failures.all.last < oldest.failures.all.last {
			oldest = s
		}
		compared++
		if compared == tableWays {
			break
		}
	}
	if oldest != nil {
		delete(l.sources, oldest.from)
	}
}

func (l *loginLimiter) leave(s *loginSource) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.attempts--
	if s.attempts == 0 && s.failures.all.at(l.now()).count == 0 {
		delete(l.sources, s.from)
	}
}

// delay waits for a time that depends on the failures of a name at all addresses.
func (l *loginLimiter) delay(ctx context.Context, name uint64) error {
	entry, lock := l.users.lock(name)
	failed := failuresIn(entry).at(l.now())
	lock.Unlock()
	select {
	case l.delayed <- struct{}{}:
		retry.Sleep(ctx, failed.penalty(freeFailuresPerUser, minDelay, maxDelay))
		<-l.delayed
	default: // too many logins are delayed already
	}
	return ctx.Err()
}

func failuresIn(e *callerEntry) failures {
	return failures{count: e.extra, last: time.Duration(e.value)}
}

// start waits until an attempt may run or is rejected. The attempts of an address start in order.
func (l *loginLimiter) start(ctx context.Context, s *loginSource, name uint64) error {
	select {
	case s.first <- struct{}{}:
		defer func() { <-s.first }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		if started, err := l.tryStart(s, name); started || err != nil {
			return err
		}
		select {
		case <-s.ended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (l *loginLimiter) tryStart(s *loginSource, name uint64) (started bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !s.from.isLocal() {
		failed := s.failures.of(name, l.now())
		if err := failed.rejection(l.now()); err != nil {
			return false, err
		}
		if s.running >= max(1, freeFailuresPerAddress-failed.count) {
			return false, nil
		}
	}
	s.running++
	return true, nil
}

func (l *loginLimiter) finish(s *loginSource, name uint64, right bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !right {
		s.failures.add(name, l.now())
		l.addUserFailure(name)
	}
	s.running--
	select {
	case s.ended <- struct{}{}:
	default: // a signal is pending
	}
}

func (l *loginLimiter) addUserFailure(name uint64) {
	entry, lock := l.users.lock(name)
	defer lock.Unlock()
	failed := failuresIn(entry)
	failed.add(l.now())
	entry.extra, entry.value = failed.count, int64(failed.last)
}
