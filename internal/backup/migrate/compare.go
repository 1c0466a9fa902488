package migrate

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Result describes a target that has all selected keys of the source.
type Result struct {
	// Extra lists the selected keys that only the target has.
	Extra []string
	// Latest is the revision of the source after the comparison. It is higher than
	// [Summary.Revision] if the source is still being written.
	Latest kv.Revision
	// Obstacle is empty if no client of the source can see a revision go back in the target. It is
	// determined only after [Copier.RaiseRevision].
	Obstacle Obstacle
}

// DifferenceError reports that the target is not a copy of the source.
type DifferenceError struct {
	Revision kv.Revision // of the source
	Count    int
	First    []string // describes up to maxNamed differences
}

const maxNamed = 20

func (e *DifferenceError) Error() string {
	text := fmt.Sprintf("the copy differs from revision %d of the source: %s", e.Revision, strings.Join(e.First, ", "))
	if e.Count > len(e.First) {
		text += fmt.Sprintf(", and %d more", e.Count-len(e.First))
	}
	return text
}

func (e *DifferenceError) add(format string, args ...any) {
	e.Count++
	if len(e.First) < maxNamed {
		e.First = append(e.First, fmt.Sprintf(format, args...))
	}
}

// comparison collects what [Copier.Finish] finds.
type comparison struct {
	differences DifferenceError
	extra       []string
	leased      []leasedKey
	wentBack    bool // a key has a lower revision than in the source
}

// KeepLeasesDuring renews the copied leases while work runs between two steps of the Copier.
func (c *Copier) KeepLeasesDuring(ctx context.Context, work func(context.Context) error) error {
	return c.leases.keepAliveDuring(ctx, nil, work)
}

// Finish reads both stores again, and returns a [*DifferenceError] unless the target has the keys,
// leases and TTLs of the source at [Summary.Revision]. It then completes [Copier.RaiseRevision].
func (c *Copier) Finish(ctx context.Context) (res Result, err error) {
	err = c.leases.keepAliveDuring(ctx, nil, func(ctx context.Context) error {
		found, err := c.compare(ctx)
		if err != nil {
			return err
		}
		res.Extra = found.extra
		c.sum.Extra = int64(len(found.extra))
		latest, err := c.latestSource(ctx)
		if err != nil {
			return err
		}
		res.Latest = latest.Revision()
		if c.revisions != nil {
			res.Obstacle, err = c.finishRevisions(ctx, res.Latest, found)
		}
		return err
	})
	return res, err
}

func (c *Copier) compare(ctx context.Context) (*comparison, error) {
	found := &comparison{differences: DifferenceError{Revision: c.plan.From.Revision()}}
	if err := c.walk(ctx, func(s, t *kv.KeyValue) error { return c.compareKey(ctx, found, s, t) }); err != nil {
		return nil, err
	}
	ordered := sortByCreation(found.leased)
	if ordered < len(found.leased) {
		found.differences.add("the key %.100q was created out of order", found.leased[ordered].source.Key)
	}
	if err := c.leases.compare(ctx, &found.differences); err != nil {
		return nil, err
	}
	if found.differences.Count > 0 {
		return nil, &found.differences
	}
	return found, nil
}

func (c *Copier) compareKey(ctx context.Context, found *comparison, s, t *kv.KeyValue) error {
	var lease kv.LeaseID
	absent := s == nil
	if !absent {
		lease, absent = c.leases.expected(s.Lease)
	}
	if absent {
		if t != nil && !c.isInternal(t.Key) {
			found.extra = append(found.extra, string(t.Key))
		}
		if s != nil {
			return c.confirmEnded(ctx, found, s)
		}
		return nil
	}
	difference, err := c.difference(ctx, s, t, lease)
	if err != nil {
		return err
	}
	if difference != "" {
		found.differences.add("the key %.100q %s", s.Key, difference)
	}
	if t == nil {
		return nil
	}
	found.wentBack = found.wentBack || wentBack(s, t)
	if lease != 0 && !isCheck(s.Key) { // a check follows its instance
		source := kv.KeyValue{Key: bytes.Clone(s.Key), CreateRevision: s.CreateRevision}
		found.leased = append(found.leased, leasedKey{source: source, created: t.CreateRevision})
	}
	return nil
}

// confirmEnded notes a difference if the source key s, which has no copy because its lease has
// ended, was taken off that lease in time.
func (c *Copier) confirmEnded(ctx context.Context, found *comparison, s *kv.KeyValue) error {
	source, running := c.plan.From.(*storeSource)
	if !running {
		return nil
	}
	now, err := source.Range(ctx, kv.Range{Key: s.Key})
	if err != nil {
		return fmt.Errorf("read the source: %w", err)
	}
	if len(now.KVs) > 0 && now.KVs[0].CreateRevision == s.CreateRevision && now.KVs[0].Lease != s.Lease {
		found.differences.add("the key %.100q has changed its lease during the import", s.Key)
	}
	return nil
}

// difference describes how the target key t, which can be nil, differs from the source key s. It
// returns "" for a correct copy. lease is the lease that the copy must have.
func (c *Copier) difference(ctx context.Context, s, t *kv.KeyValue, lease kv.LeaseID) (string, error) {
	want, err := c.sourceClock.expiry(ctx, s)
	if err != nil {
		return "", err
	}
	expiring := !want.IsZero() && time.Until(want) < sameExpiry
	switch {
	case t == nil && expiring:
		return "", nil
	case t == nil:
		return "is missing", nil
	case !bytes.Equal(s.Value, t.Value):
		return "has another value", nil
	case t.Lease != lease:
		return "has another lease", nil
	}
	got, err := c.targetClock.expiry(ctx, t)
	if got.Sub(want).Abs() > sameExpiry {
		return "has another TTL", err
	}
	return "", err
}
