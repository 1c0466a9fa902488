package limits

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// The kinds of findings about what a healthy program can do too.
const (
	kindDeletion  = "deletion"
	kindExpired   = "expired_leases"
	kindConflicts = "conflicts"
	kindCut       = "cut_streams"
	kindMissing   = "missing_keys"
	kindLoad      = "load"
)

// The loss of manyKeys remains a finding for lossMemory, because its effect lasts.
const manyKeys, lossMemory = 100, 5 * time.Minute

func (l *Limits) callerOfActor(a wiring.Actor) *caller {
	if a.Name == "" {
		return l.atAddress(addressOfIP(a.Address))
	}
	return l.named(a.Name).caller
}

func (l *Limits) Conflict(by wiring.Actor) { l.callerOfActor(by).countHabit(conflicting, 1, by) }

func (l *Limits) Missed(by wiring.Actor) { l.callerOfActor(by).countHabit(missing, 1, by) }

func (l *Limits) Denied(by wiring.Actor, action string) {
	l.callerOfActor(by).denial.Store(new("it may not " + action + " " + describeKeys(by)))
}

func describeKeys(a wiring.Actor) string {
	switch {
	case len(a.End) == 0:
		return fmt.Sprintf("the key %.150q", a.Key)
	case bytes.Equal(a.End, kv.Prefix(a.Key)):
		return fmt.Sprintf("the prefix %.150q", a.Key)
	}
	return fmt.Sprintf("the keys from %.150q to %.150q", a.Key, a.End)
}

func (l *Limits) Deleted(by wiring.Actor, keys int64, at kv.Revision) {
	s := sender{caller: l.callerOfActor(by)}
	if keys < manyKeys {
		s.countHabit(deleting, keys, by)
		return
	}
	s.from = gate.Origin{Addr: &net.TCPAddr{IP: by.Address.AsSlice()}}
	l.episodes.add(kindDeletion, s.name, "", keys, func(e *episode) bool {
		e.Problem = fmt.Sprintf("%s has deleted %d keys at revision %d", s.describe(), keys, at)
		e.Next = fmt.Sprintf("if that was a mistake, 'concord undo %d' restores them; without the history, use a backup", at)
		if e.count > 1 {
			e.Problem += fmt.Sprintf(", and %d before", e.sum-keys)
			e.Next += "; 'concord history' lists the revisions of the earlier deletions"
		}
		e.Detail = "the request begins with " + describeKeys(by)
		e.keep = lossMemory
		return true
	})
}

func (l *Limits) Expired(creator string, ttl time.Duration, keys int64) {
	const longTTL = time.Minute // such a lease is usually meant to expire
	if ttl > longTTL {
		return
	}
	reason, keep := "few keys", time.Duration(0)
	if keys >= manyKeys {
		reason, keep = "many keys", lossMemory
	}
	l.episodes.add(kindExpired, creator, reason, 0, func(e *episode) bool {
		e.format = func(count int64) string {
			return fmt.Sprintf("leases of %s have expired on %d occasions, the latest with a TTL of %v; keys deleted at that moment: %d",
				cmp.Or(creator, "unnamed callers"), count, ttl, keys)
		}
		e.Next = "if its keys or locks should stay, let the program renew its leases in time, or use a longer TTL"
		e.keep = keep
		return e.persists() || e.isPeriodic || e.keep > 0
	})
}

// timeStream returns the function to call when a stream of events has ended. It finds a timeout
// between the client and the member: streams that keep losing their connection at the same age, or
// after the same time without data.
func (l *Limits) timeStream(s sender) (ended func()) {
	account, began := l.open.get(s.from.Conn), l.clock()
	return func() {
		if account == nil || !account.hasLeft.Load() { // the holder of a lock ends only its stream
			return
		}
		const reaction = 100 * time.Millisecond
		age := l.clock() - began
		silence := min(age, l.clock()-time.Duration(account.lastWrite.Load()))
		if silence < reaction { // the client has probably received what it was waiting for
			return
		}
		l.countCut(s, silence, "without data")
		if age-silence > time.Second {
			l.countCut(s, age, "in total")
		}
	}
}

func (l *Limits) countCut(s sender, after time.Duration, measure string) {
	const minRounds = 3
	after = after.Round(time.Second / 2)
	if after < time.Second {
		return
	}
	when := after.String() + " " + measure
	l.episodes.add(kindCut, s.name, when, 0, func(e *episode) bool {
		e.Problem = fmt.Sprintf("streams of %s keep being cut by the client or a proxy, each after %s", s.describe(), when)
		e.Next = "unless the program intends that, raise the idle timeout or the request timeout of its load balancer or proxy; " +
			"if no event arrives, turn off its buffering"
		isRepeated := e.seconds >= minRounds && e.last.Sub(e.first) > after
		return e.matters || isRepeated || e.isPeriodic
	})
}
