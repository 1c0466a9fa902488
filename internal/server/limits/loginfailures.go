package limits

import (
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/kv"
)

// Limits for failed logins. They are the same for users that exist and users that do not.
const (
	// freeFailuresPerAddress is the number of failures of one name at one address, after which that
	// name is rejected there. The time doubles with each further failure.
	freeFailuresPerAddress = 10
	minRejection           = time.Second
	maxRejection           = time.Minute
	// namesPerAddress is the number of names whose failures an address counts separately, so that
	// an outdated password affects only its user. All further names count as one name, which limits
	// guessing across names.
	namesPerAddress = 8
	// rememberedFailures is the number of different wrong passwords whose repetitions an address
	// recognizes.
	rememberedFailures = 64
	// freeFailuresPerUser is the number of failures of one name on this machine, after which its
	// logins are delayed here. The time doubles with each further failure.
	freeFailuresPerUser = 5
	minDelay            = 50 * time.Millisecond
	maxDelay            = time.Second // etcdctl gives a login 2 s, also with the corrected password
	// A count restarts after loginFailureExpiry without a failed login.
	loginFailureExpiry = 15 * time.Minute
)

// failures counts failed logins. Times are relative to [loginLimiter.epoch].
type failures struct {
	count int64
	last  time.Duration
}

// at returns the failures that still count at the given time.
func (f failures) at(now time.Duration) failures {
	if now-f.last > loginFailureExpiry {
		return failures{}
	}
	return f
}

func (f *failures) add(now time.Duration) { *f = failures{count: f.at(now).count + 1, last: now} }

// penalty is 0 below the free number of failures, and then doubles from least to most.
func (f failures) penalty(free int64, least, most time.Duration) time.Duration {
	if f.count < free {
		return 0
	}
	return backoff.Doubled(least, f.count-free, most)
}

// rejection returns an error if these failures of an address forbid another attempt now.
func (f failures) rejection(now time.Duration) error {
	wait := f.last + f.penalty(freeFailuresPerAddress, minRejection, maxRejection) - now
	if wait <= 0 {
		return nil
	}
	return kv.WithNextStep(fmt.Errorf("%w", kv.ErrTooManyLogins),
		fmt.Sprintf("wait %v, or log in from another address", max(time.Second, wait.Round(time.Second))))
}

// addressFailures contains the failed logins of one address, by the hash of the user name.
type addressFailures struct {
	names   []nameFailures // at most namesPerAddress
	further failures       // of all other names
	all     failures
	tried   []fingerprint // the latest is last
}

// fingerprint is a keyed hash of a user name and a wrong password.
type fingerprint uint64

// remember records a wrong password, and reports whether it was already known.
func (a *addressFailures) remember(tried fingerprint, now time.Duration) (known bool) {
	if a.all.at(now).count == 0 {
		a.tried = nil
	}
	at := slices.Index(a.tried, tried)
	if at >= 0 {
		a.tried = slices.Delete(a.tried, at, at+1)
	} else if len(a.tried) == rememberedFailures {
		a.tried = slices.Delete(a.tried, 0, 1)
	}
	a.tried = append(a.tried, tried)
	return at >= 0
}

type nameFailures struct {
	name uint64
	failures
}

// counter returns the counter of a name, or nil if its first failure would create one.
func (a *addressFailures) counter(name uint64, now time.Duration) *failures {
	a.names = slices.DeleteFunc(a.names, func(n nameFailures) bool { return n.at(now).count == 0 })
	for i := range a.names {
		if a.names[i].name == name {
			return &a.names[i].failures
		}
	}
	if len(a.names) == namesPerAddress {
		return &a.further
	}
	return nil
}

// of returns the failures that count against a name.
func (a *addressFailures) of(name uint64, now time.Duration) failures {
	if f := a.counter(name, now); f != nil {
		return f.at(now)
	}
	return failures{}
}

func (a *addressFailures) add(name uint64, now time.Duration) {
	a.all.add(now)
	if f := a.counter(name, now); f != nil {
		f.add(now)
		return
	}
	a.names = append(a.names, nameFailures{name: name, failures: failures{count: 1, last: now}})
}
