package servicesapi

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// updater drives the feed of one service. It records each change in a [tracker] at once, and
// publishes the changes in steps, with pauses between them.
type updater struct {
	store    kv.Store
	tracker  *tracker
	progress *keymirror.Progress

	// running ends when run returns, and has its error as the cause.
	running context.Context
	end     context.CancelCauseFunc

	// lastStep is closed when all changes that the tracker has recorded so far are published.
	lastStep atomic.Pointer[chan struct{}]

	// turn has an element while a stream waits in reach. It guards reached and progress.Await.
	turn    chan struct{}
	reached kv.Revision
}

func newUpdater(store kv.Store, name string) *updater {
	u := &updater{store: store, tracker: newTracker(name), progress: keymirror.NewProgress(), turn: make(chan struct{}, 1)}
	u.running, u.end = context.WithCancelCause(context.Background())
	return u
}

// run calls step after the first read and after each change, until ctx ends or an error occurs.
// step must publish all that the tracker contains, and return the pause before the next step.
func (u *updater) run(ctx context.Context, step func() time.Duration) (err error) {
	steps := make(chan chan struct{}, 1)
	go func() {
		defer close(steps)
		err = u.follow(ctx, steps)
	}()
	for done := range steps {
		pause := step()
		close(done)
		retry.SleepWhileOpen(ctx, u.store, pause)
	}
	u.end(cmp.Or(err, error(kv.ErrClosed)))
	return err
}

// follow records each change of the keys, and requests a step for it.
func (u *updater) follow(ctx context.Context, steps chan<- chan struct{}) error {
	prefix := servicekey.ServicePrefix(u.tracker.name)
	r := keymirror.Prefix(prefix, feedLevel)
	r.Progress = u.progress
	for view, err := range keymirror.Views(ctx, u.store, prefix, r) {
		if err != nil {
			return err
		}
		u.tracker.record(prefix, view)
		done := make(chan struct{})
		select {
		case steps <- done:
			u.lastStep.Store(&done)
		default: // the last step has not begun, so it includes this change
		}
	}
	return nil
}

// reach waits until the tracker contains all changes up to a revision. The returned channel is
// closed when these changes are published.
func (u *updater) reach(ctx context.Context, rev kv.Revision) (published <-chan struct{}, _ error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(u.running, func() { cancel(context.Cause(u.running)) })()
	select {
	case u.turn <- struct{}{}:
		defer func() { <-u.turn }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	isUnknown := u.reached == 0 || u.reached < rev
	if isUnknown && !u.progress.Await(ctx, rev) {
		return nil, context.Cause(ctx)
	}
	u.reached = max(u.reached, rev)
	return *u.lastStep.Load(), nil
}
