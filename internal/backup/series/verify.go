package series

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/backup/archive"
)

// Verify loads each full backup, replays the log uploads that follow it, and returns the newest
// state.
//
// The error reports each damaged full backup, and the first damaged upload after each full backup.
// It also reports missing entries before the newest upload.
//
// r.Keys must decrypt the newest full backup. Older backups that need other keys are skipped.
func (r *Reader) Verify(ctx context.Context) (*Rebuilt, error) {
	if len(r.Series.Fulls) == 0 {
		return r.Rebuild(ctx, time.Time{})
	}
	c := r.Series.chain()
	newest := r.Series.Newest()
	newestKeys := r.Series.Fulls[len(r.Series.Fulls)-1].Keys
	hasOtherKeys := func(o Object) bool { return o.Keys != newestKeys }
	var errs []error
	locked := 0
	for i, base := range r.Series.Fulls {
		isLast := i == len(r.Series.Fulls)-1
		until := uint64(noLimit)
		if !isLast {
			until = r.Series.Fulls[i+1].Last
		}
		logs := c.follow(base, until)
		b, err := r.load(ctx, base)
		if err == nil {
			err = r.replay(ctx, b, logs, noLimit)
			index, _ := b.Hash()
			if err == nil && isLast && index < newest.Last {
				err = r.gap(index)
			}
			if err == nil && isLast && errs == nil {
				b.Locked = locked
				return b, nil
			}
			b.Close()
		}
		// These errors suggest that the decryption key is missing, but a damaged encryption header
		// causes them too. Before skipping an older backup, the code below therefore checks the key
		// identifiers in its file names.
		lacksKey := errors.Is(err, archive.ErrNoIdentity) || errors.Is(err, archive.ErrWrongIdentity)
		switch {
		case lacksKey && !isLast && slices.ContainsFunc(append(logs, base), hasOtherKeys):
			locked++
		case lacksKey, errors.Is(err, ErrUnreadable):
			return nil, err
		case err != nil && !isLast:
			errs = append(errs, fmt.Errorf("%w; this affects the times from %s to %s",
				err, base.To.Local().Format(time.RFC3339), r.Series.Fulls[i+1].To.Local().Format(time.RFC3339)))
		case err != nil:
			errs = append(errs, err)
		}
	}
	return nil, r.withLastTime(ctx, errors.Join(errs...))
}

// withLastTime extends the error of a failed backup verification. It adds the latest point in time
// to which the cluster can still be restored. A trial restore finds that time, because a restore
// may not need the damaged file at all.
func (r *Reader) withLastTime(ctx context.Context, cause error) error {
	b, err := r.Rebuild(ctx, time.Time{})
	if err == nil {
		b.Close()
		return &LimitError{Cause: cause, Last: b.Time, newestIntact: true}
	}
	if limit, ok := errors.AsType[*LimitError](err); ok {
		return &LimitError{Cause: cause, Last: limit.Last}
	}
	return errors.Join(cause, err)
}
