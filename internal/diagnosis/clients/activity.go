package clients

import (
	"bytes"
	"cmp"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/layout/applyrecord"
	"github.com/concord-kv/concord/kv"
)

// The loss of many keys remains a finding for lossMemory, because its effect lasts.
const lossMemory = 5 * time.Minute

// healthDenial is the detail of the read with which 'etcdctl endpoint health' tests a member. That
// command takes a denial for a success.
const healthDenial = `it may not read the key "health", as a health check of etcdctl does`

// probeDenial is the detail of a read with which a command tests whether it may use its optional
// records. The command continues without them, or explains the missing permission itself.
const probeDenial = "it may not read the records of 'concord apply' or 'concord load'"

// IsProbe reports whether the failure is a denial that Concord's own commands expect.
func (f *Failure) IsProbe() bool { return f.Detail == probeDenial }

// DescribeDenial returns the [Failure.Detail] of a request for which a permission is missing.
func DescribeDenial(by diagnosis.Actor, action string) string {
	if action == "read" && string(by.Key) == "health" && len(by.End) == 0 {
		return healthDenial
	}
	isRecord := bytes.HasPrefix(by.Key, []byte(applyrecord.Prefix)) || bytes.HasPrefix(by.Key, []byte(kv.ReservedPrefix+"load/"))
	isNarrow := len(by.End) == 0 || bytes.Equal(by.End, kv.Prefix(by.Key))
	if action == "read" && isRecord && isNarrow {
		return probeDenial
	}
	return "it may not " + action + " " + describeKeys(by)
}

func describeKeys(a diagnosis.Actor) string {
	switch {
	case len(a.End) == 0:
		return fmt.Sprintf("the key %.150q", a.Key)
	case bytes.Equal(a.End, kv.Prefix(a.Key)):
		return fmt.Sprintf("the prefix %.150q", a.Key)
	}
	return fmt.Sprintf("the keys from %.150q to %.150q", a.Key, a.End)
}

// Deleted counts a request that has deleted many keys.
func (o *Observer) Deleted(c Caller, by diagnosis.Actor, keys int64, at kv.Revision) {
	o.episodes.add(kinds.Deletion, c.Name, "", keys, func(e *episode) bool {
		e.Problem = fmt.Sprintf("%v has deleted %d keys at revision %d", c, keys, at)
		if e.count > 1 {
			e.Evidence = fmt.Sprintf("it has deleted %d keys before, which the history lists", e.sum-keys)
		}
		diagnosis.Advise(&e.Finding, "if that was a mistake, restore them from a backup or from the history", fmt.Sprint("concord undo ", at))
		e.Detail = "the request begins with " + describeKeys(by)
		e.keep = lossMemory
		return true
	})
}

// Expired counts a lease whose expiry has deleted many keys.
func (o *Observer) Expired(creator string, ttl time.Duration, keys int64) {
	const longTTL = time.Minute // such a lease is usually meant to expire
	if ttl > longTTL {
		return
	}
	o.episodes.add(kinds.ExpiredLeases, creator, "", 0, func(e *episode) bool {
		e.Problem = fmt.Sprintf("leases of %s with a TTL of %v have expired, and deleted %d keys", cmp.Or(creator, "unnamed callers"), ttl, keys)
		e.Next = "if its keys or locks should stay, let the program renew its leases in time, or use a longer TTL"
		e.keep = lossMemory
		return true
	})
}

// Throttled counts a request that the rate of its token has delayed.
func (o *Observer) Throttled(c Caller, rate int64) {
	o.episodes.add(kinds.Throttled, c.Name, "", 0, func(e *episode) bool {
		e.Problem = fmt.Sprintf("%d requests of %v were delayed by its rate of %d per second", e.count, c, rate)
		diagnosis.Advise(&e.Finding, "reduce its requests, or raise the rate", "concord token set NAME --rate NUMBER")
		return e.lasts()
	})
}

// ExceededDefaultLimit counts a gRPC response that the client may drop without telling the member.
func (o *Observer) ExceededDefaultLimit(c Caller, bytes int64) {
	o.episodes.add(kinds.Load, c.Name, "", 0, func(e *episode) bool {
		e.Problem = fmt.Sprintf("%v keeps asking for large responses of %d KiB, and gRPC clients accept only 4 MiB by default", c, bytes>>10)
		e.Next = "if the program fails, let it read in pages, or raise its receive limit"
		return e.persists()
	})
}

// LargeResponse is the least size for [Observer.ReadMuch]. Concord's clients read smaller pages.
const LargeResponse = 6 << 20

// ReadMuch counts a large response.
func (o *Observer) ReadMuch(c Caller, bytes int64, took time.Duration) {
	const largeTotal = 20 << 20
	o.episodes.add(kinds.LargeReads, c.Name, "", bytes, func(e *episode) bool {
		e.Problem = fmt.Sprintf("%v has read %d MiB in %d large responses; the last one took %v",
			c, e.sum>>20, e.count, took.Round(time.Millisecond))
		diagnosis.Advise(&e.Finding, "if members are slow, let it read in pages or use a watch; a sample shows the keys", sampleKeys)
		return e.sum >= largeTotal
	})
}

// Slow counts a request that took longer than threshold. The finding does not name its caller,
// because another one may have caused the load.
func (o *Observer) Slow(threshold time.Duration) {
	o.episodes.add(kinds.SlowRequests, "", "", 0, func(e *episode) bool {
		e.Problem = fmt.Sprintf("%d requests took more than %v", e.count, threshold)
		diagnosis.Advise(&e.Finding, "see the requests, and who causes the load", "concord doctor --slow", showCallers)
		return e.count >= 5 && e.last.Sub(e.first) > threshold
	})
}
