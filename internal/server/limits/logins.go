package limits

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/maphash"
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
// A wrong password that an address repeats is no new guess, so an outdated program locks out
// nobody. Addresses of this machine are delayed instead of rejected.
type loginLimiter struct {
	epoch   time.Time
	seed    maphash.Seed // for the hashes of names
	key     []byte       // for the fingerprints of passwords; it exists only in this process
	delayed chan struct{}

	mu      sync.Mutex
	sources map[sourceKey]*loginSource
}

// sourceKey separates the browser logins of an address from its logins with a password, so that an
// issuer that hangs delays no password.
type sourceKey struct {
	address
	browser bool
}

// loginSource is an address with current attempts or with failures.
type loginSource struct {
	from sourceKey
	// first is held by the attempt that runs next. That attempt waits for a signal in ended.
	first, ended chan struct{}

	// Guarded by loginLimiter.mu.
	failures addressFailures
	attempts int // waiting or running
	running  int64
}

func newLoginLimiter() *loginLimiter {
	return &loginLimiter{
		epoch: time.Now(), seed: maphash.MakeSeed(), key: []byte(rand.Text()),
		delayed: make(chan struct{}, maxDelayedLogins), sources: map[sourceKey]*loginSource{},
	}
}

func (l *loginLimiter) now() time.Duration { return time.Since(l.epoch) }

// attempt admits, delays or rejects a login. If the login is admitted, the caller must check the
// password, and call done exactly once with the result. user is empty for a browser login.
func (l *loginLimiter) attempt(ctx context.Context, user, password string, from address) (done func(right bool), err error) {
	name := maphash.String(l.seed, user)
	s, failed := l.enter(sourceKey{address: from, browser: user == ""}, name)
	if from.isLocal() {
		err = l.delay(ctx, failed)
	} else {
		err = failed.rejection(l.now())
	}
	if err == nil {
		err = l.start(ctx, s, name)
	}
	if err != nil {
		l.leave(s)
		return nil, err
	}
	return func(right bool) {
		if !right {
			l.countFailure(s, name, l.fingerprintOf(user, password))
		}
		l.finish(s)
		l.leave(s)
	}, nil
}

func (l *loginLimiter) fingerprintOf(user, password string) fingerprint {
	mac := hmac.New(sha256.New, l.key)
	fmt.Fprintf(mac, "%d:%s%s", len(user), user, password)
	return fingerprint(binary.BigEndian.Uint64(mac.Sum(nil)))
}

// enter returns the state of an address, which is in use until leave, and its failures of a name.
func (l *loginLimiter) enter(from sourceKey, name uint64) (*loginSource, failures) {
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

// delay slows down a name that has failed at this address. Failures at other addresses must not
// count, or anybody could lock out the clients of a name that have a short timeout.
func (l *loginLimiter) delay(ctx context.Context, failed failures) error {
	select {
	case l.delayed <- struct{}{}:
		retry.Sleep(ctx, failed.penalty(freeFailuresPerUser, minDelay, maxDelay))
		<-l.delayed
	default: // too many logins are delayed already
	}
	return ctx.Err()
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

// countFailure counts a failed login, unless it repeats an earlier one. A browser login has no
// password, so each of its failures counts.
func (l *loginLimiter) countFailure(s *loginSource, name uint64, tried fingerprint) {
	l.mu.Lock()
	defer l.mu.Unlock()
	isRepetition := s.failures.remember(tried, l.now())
	if s.from.browser || !isRepetition {
		s.failures.add(name, l.now())
	}
}

func (l *loginLimiter) finish(s *loginSource) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.running--
	select {
	case s.ended <- struct{}{}:
	default: // a signal is pending
	}
}
