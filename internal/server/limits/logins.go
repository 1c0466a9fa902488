package limits

import (
	"context"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/kv"
)

// Limits for failed logins. They are the same for users that exist and users that do not.
//   - After failures from one address, its logins are rejected for a time that
//     doubles with each failure. Addresses of this machine are excepted.
//   - After failures for one user, the next logins of that user are delayed,
//     from any address, but never rejected. A user with the right password can
//     therefore always log in from another address.
const (
	// These constants are the numbers of failed logins that have no penalty. Beyond them, logins from the same address are rejected for
	// some time, and logins of the same user are delayed.
	freeFailuresPerAddress = 10
	freeFailuresPerUser    = 5
	// These constants limit how long logins are rejected or delayed after too many failures. The duration starts at the minimum, and
	// doubles with each further failure up to the maximum.
	minRejection = time.Second
	maxRejection = time.Minute
	minDelay     = 50 * time.Millisecond
	maxDelay     = 2 * time.Second
	// The count of failed logins restarts after loginFailureExpiry without a failed login.
	loginFailureExpiry = 15 * time.Minute
	// maxDelayedLogins is the maximum number of logins that are delayed at the same time. Further
	// logins are checked without delay; the cost of the password hash limits their rate.
	maxDelayedLogins = 1000
)

// loginLimiter counts failed logins per address and per user. Each entry of its tables stores the time of the last failure in the field
// "value", and the number of failures in the field "extra".
type loginLimiter struct {
	epoch            time.Time
	addresses, users *callerTable
	delayed          chan struct{}
}

func newLoginLimiter() *loginLimiter {
	return &loginLimiter{
		epoch: time.Now(), addresses: newCallerTable(), users: newCallerTable(), delayed: make(chan struct{}, maxDelayedLogins),
	}
}

// failures returns the number of recent failed logins, and the time of the last one. The key identifies a client address or a user in
// the table t.
func (l *loginLimiter) failures(t *callerTable, key uint64) (count int64, last time.Duration) {
	p, lock := t.lock(key)
	defer lock.Unlock()
	if time.Since(l.epoch)-time.Duration(p.value) > loginFailureExpiry {
		p.extra = 0
	}
	return p.extra, time.Duration(p.value)
}

func (l *loginLimiter) addFailure(t *callerTable, key uint64) {
	p, lock := t.lock(key)
	defer lock.Unlock()
	p.value = int64(time.Since(l.epoch))
	p.extra++
}

// backOff returns how long logins are rejected or delayed after the given count of failed logins. The duration is 0 while count < free.
// From then on, it doubles with each failure, within the range [least, most].
func backOff(count, free int64, least, most time.Duration) time.Duration {
	over := count - free
	if over < 0 {
		return 0
	}
	return backoff.Doubled(least, over, most)
}

// attempt admits, delays or rejects a login. If the login is admitted, the caller must
// check the password and pass the result to done.
func (l *loginLimiter) attempt(ctx context.Context, user string, from address) (done func(right bool), err error) {
	byAddress, byUser := l.addresses.addressKey(from), l.users.key('u', user)
	if count, last := l.failures(l.addresses, byAddress); !from.isLocal() {
		until := last + backOff(count, freeFailuresPerAddress, minRejection, maxRejection)
		if wait := until - time.Since(l.epoch); wait > 0 && count >= freeFailuresPerAddress {
			return nil, kv.WithNextStep(fmt.Errorf("%w", kv.ErrTooManyLogins),
				fmt.Sprintf("wait %v, or log in from another address", wait.Round(time.Second)))
		}
	}
	count, _ := l.failures(l.users, byUser)
	if hold := backOff(count, freeFailuresPerUser, minDelay, maxDelay); hold > 0 {
		select {
		case l.delayed <- struct{}{}:
			defer func() { <-l.delayed }()
			timer := time.NewTimer(hold)
			defer timer.Stop()
			select {
			case <-timer.C:
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		default: // too many logins are delayed already
		}
	}
	return func(right bool) {
		if !right {
			l.addFailure(l.addresses, byAddress)
			l.addFailure(l.users, byUser)
		}
	}, nil
}
