package migrate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// A running cluster has no command that skips revisions, so an import raises the revision with one
// small write for each.
const (
	// fillerKey receives these writes. It exists until the import succeeds, and thus marks a
	// target that had no data of its own when an unfinished import began.
	fillerKey = kv.ReservedPrefix + "import"
	// maxRaise limits the writes to what a cluster does in some minutes.
	maxRaise kv.Revision = 10_000_000
	// raiseStep is the number of writes between two compactions, which bounds their memory.
	raiseStep kv.Revision = 100_000
	// raiseWriters is the number of concurrent writes, which share the flushes of the log.
	raiseWriters = 256
	// headroom covers revisions that the source creates after the import, and that a client can
	// still see there. Each lease adds one, for its expiry.
	headroom kv.Revision = 1000
)

// Obstacle is the reason why a client of the source can see revisions go back in the target.
type Obstacle string

// The obstacles.
const (
	OwnData      Obstacle = "the target has keys of its own"
	TooFarBehind Obstacle = "the target is more than 10 million revisions behind the source"
	NotPermitted Obstacle = "only the role root can raise the revision of the target"
	EarlierCopy  Obstacle = "keys of an earlier copy have lower revisions than in the source"
)

// revisions is the state of [Copier.RaiseRevision].
type revisions struct {
	reached  kv.Revision // the target has at least this revision
	obstacle Obstacle    // if not empty, the target is neither raised nor compacted
}

// raising reports whether the Copier keeps the revisions of the target above those of the source.
func (c *Copier) raising() bool { return c.revisions != nil && c.revisions.obstacle == "" }

// wentBack reports whether a revision that clients compare is lower in the target key t than in the
// source key s.
func wentBack(s, t *kv.KeyValue) bool { return t.ModRevision < s.ModRevision || tokenWentBack(s, t) }

// tokenWentBack is wentBack for the create revision of a key with a lease, which is the fencing
// token of its lock.
func tokenWentBack(s, t *kv.KeyValue) bool {
	return t.Lease != 0 && t.CreateRevision < s.CreateRevision
}

// RaiseRevision takes the revision of the target above that of the source, and makes the Copier
// keep it there. Call it before Run, so that each copied key gets a higher revision too. It calls
// report with the number of remaining revisions before each long step.
//
// If it returns an obstacle, the copy can still run.
func (c *Copier) RaiseRevision(ctx context.Context, report func(left kv.Revision)) (Obstacle, error) {
	c.revisions = &revisions{}
	if err := c.noteDenial(c.startRaising(ctx, report)); err != nil {
		return "", fmt.Errorf("raise the revision: %w", err)
	}
	if beyond, err := c.compactedBefore(ctx, c.sum.Revision+headroom); err != nil || beyond {
		return "", err
	}
	return c.revisions.obstacle, nil
}

func (c *Copier) startRaising(ctx context.Context, report func(left kv.Revision)) error {
	filler, err := c.plan.To.Range(ctx, kv.Range{Key: []byte(fillerKey)})
	if err != nil {
		return err
	}
	c.revisions.reached = filler.Revision
	// After an unfinished import, the stores differ because the source has changed.
	isOwn := differs
	if unfinished := len(filler.KVs) > 0; unfinished && c.plan.Delete {
		isOwn = nil
	} else if unfinished {
		isOwn = isExtra
	}
	if err := c.noteOwnData(ctx, isOwn); err != nil {
		return err
	}
	for c.canReach(c.sum.Revision) && c.sum.Revision-c.revisions.reached > raiseStep {
		report(c.sum.Revision - c.revisions.reached)
		if err := c.compact(ctx, c.revisions.reached); err != nil {
			return err
		}
		if err := c.raise(ctx, c.revisions.reached+raiseStep); err != nil {
			return err
		}
	}
	// The source can have compacted its revision in the meantime.
	if err := c.advanceSource(ctx); err != nil {
		return err
	}
	c.sum.Revision = c.plan.From.Revision()
	return c.raise(ctx, c.sum.Revision+headroom)
}

// noteDenial turns a missing permission into an obstacle, and returns all other errors.
func (c *Copier) noteDenial(err error) error {
	if err != nil && kv.CodeOf(err) == kv.PermissionDenied {
		c.revisions.obstacle = NotPermitted
		return nil
	}
	return err
}

// errStop ends a walk early.
var errStop = errors.New("the walk has its result")

func isExtra(s, _ *kv.KeyValue) bool { return s == nil }

func differs(s, t *kv.KeyValue) bool { return s == nil || !bytes.Equal(s.Value, t.Value) }

// noteOwnData records an obstacle if the target has data outside the selected keys, or a selected
// key for which isOwn is true. If isOwn is nil, the selected keys are not read.
func (c *Copier) noteOwnData(ctx context.Context, isOwn func(s, t *kv.KeyValue) bool) error {
	visit := func(s, t *kv.KeyValue) error {
		if t == nil || !isData(t.Key) {
			return nil
		}
		if s != nil && !isOwn(s, t) {
			return nil
		}
		c.revisions.obstacle = OwnData
		return errStop
	}
	err := c.walkOutside(ctx, visit)
	if err == nil && isOwn != nil {
		err = c.walk(ctx, visit)
	}
	if errors.Is(err, errStop) {
		return nil
	}
	return err
}

// isData reports whether a key belongs to a user, and not to the administration of the cluster.
func isData(key []byte) bool {
	return !bytes.HasPrefix(key, []byte(kv.ReservedPrefix)) || bytes.HasPrefix(key, []byte(servicekey.Root))
}

// canReach reports whether the target may be raised to goal, and records the obstacle if not.
func (c *Copier) canReach(goal kv.Revision) bool {
	if c.raising() && goal-c.revisions.reached > maxRaise {
		c.revisions.obstacle = TooFarBehind
	}
	return c.raising()
}

// stayAhead makes sure that the next write gets a revision above rev.
func (c *Copier) stayAhead(ctx context.Context, rev kv.Revision) error {
	if !c.raising() || c.revisions.reached >= rev {
		return nil
	}
	return c.noteDenial(c.raise(ctx, rev+headroom))
}

// raise writes to the target until it has the revision goal, unless there is an obstacle.
func (c *Copier) raise(ctx context.Context, goal kv.Revision) error {
	if !c.canReach(goal) || c.revisions.reached >= goal {
		return nil
	}
	var left atomic.Int64
	left.Store(int64(goal - c.revisions.reached))
	group, ctx := errgroup.WithContext(ctx)
	for range raiseWriters {
		group.Go(func() error {
			for left.Add(-1) >= 0 {
				if _, err := kv.Put(ctx, c.plan.To, fillerKey, ""); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	c.revisions.reached = goal
	return nil
}

func (c *Copier) compact(ctx context.Context, rev kv.Revision) error {
	_, err := c.plan.To.Compact(ctx, rev)
	if errors.Is(err, kv.ErrCompacted) {
		return nil
	}
	return err
}

// compactedBefore reports whether the target has compacted all revisions below rev.
func (c *Copier) compactedBefore(ctx context.Context, rev kv.Revision) (bool, error) {
	_, err := c.plan.To.Range(ctx, kv.Range{Key: c.key, Revision: rev - 1, CountOnly: true})
	switch {
	case errors.Is(err, kv.ErrCompacted):
		return true, nil
	case errors.Is(err, kv.ErrFutureRevision):
		return false, nil
	}
	return false, err
}

// finishRevisions compacts all revisions that a client can know from the source, whose revision is
// latest. The result depends on the state of the target, which a restore can have raised as well.
func (c *Copier) finishRevisions(ctx context.Context, latest kv.Revision, found *comparison) (Obstacle, error) {
	if c.raising() && len(found.extra) > 0 {
		c.revisions.obstacle = OwnData
	}
	leases, _ := c.leases.counts()
	if err := c.noteDenial(c.raiseAndCompact(ctx, latest+headroom+kv.Revision(leases))); err != nil {
		return "", fmt.Errorf("raise the revision: %w", err)
	}
	if _, err := kv.Delete(ctx, c.plan.To, fillerKey); c.noteDenial(err) != nil {
		return "", err
	}
	const resumed = 2 // a watch continues at latest+1, which must be compacted too
	beyond, err := c.compactedBefore(ctx, latest+resumed)
	if beyond && !found.wentBack {
		return "", nil
	}
	return cmp.Or(c.revisions.obstacle, EarlierCopy), err
}

func (c *Copier) raiseAndCompact(ctx context.Context, goal kv.Revision) error {
	if !c.raising() {
		return nil
	}
	// A program can have started to use the target during the import.
	if err := c.noteOwnData(ctx, nil); err != nil {
		return err
	}
	if err := c.raise(ctx, goal); err != nil || !c.raising() {
		return err
	}
	return c.compact(ctx, goal)
}
