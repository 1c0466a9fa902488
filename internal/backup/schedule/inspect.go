package schedule

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
)

// inspectionState is the state of the inspection, a slow background task of the leader. The
// inspection verifies the full backup that an earlier leader has stored, and deletes expired
// objects.
type inspectionState struct {
	running bool
	next    time.Time
	// inherited is a full backup from an earlier leader whose checksum this leader has yet to
	// verify. It is zero if there is none.
	inherited series.Object
}

// damagedError means that a stored object differs from the one that was written.
type damagedError struct {
	error
	object series.Object
}

// revokeChecksum marks a full backup as unverified if the given error reports it as damaged. To do
// so, it deletes the backup's checksum file. Otherwise the retention policy could keep the damaged
// backup and delete an intact one.
func (t *term) revokeChecksum(ctx context.Context, cause error) {
	damaged, ok := errors.AsType[*damagedError](cause)
	if !ok || !damaged.object.Full {
		return
	}
	if err := t.Store.Delete(ctx, damaged.object.Name()+series.ChecksumSuffix); err != nil {
		t.Logger.Warn("cannot delete the checksum of a damaged backup; delete the backup", "object", damaged.object.Name(), "error", err)
	}
}

// startInspection deletes expired backups in a new goroutine. If the current full backup was made
// by an earlier leader, the goroutine first verifies the checksum of this backup.
func (t *term) startInspection(ctx context.Context) {
	t.inspection.running = true
	t.inspection.next = time.Now().Add(t.inspectAfter())
	base := t.verified
	branch := t.branch
	inherited := base.Full && base == t.inspection.inherited
	t.group.Go(func() {
		var err error
		if inherited {
			err = t.compareChecksum(ctx, base)
			t.revokeChecksum(ctx, err)
		}
		// Delete expired backups only if the checksum comparison of the previous leader's full
		// backup has not failed. If that backup is damaged or unreadable, a restore may still need
		// the older ones.
		compared := err == nil
		retention, known := t.retention(ctx)
		if compared && retention != nil {
			err = t.deleteExpired(ctx, branch, *retention)
		} else if !known {
			t.reportBlockedDeletion()
		}
		t.results <- func() {
			t.inspection.running = false
			if compared {
				t.inspection.inherited = series.Object{}
			}
			if _, damaged := errors.AsType[*damagedError](err); damaged {
				if t.verified == base {
					t.requestFull(err)
				}
				err = nil
			}
			if err != nil || !known {
				t.inspection.next = time.Now().Add(t.maxPause())
			}
			t.result(ctx, inspecting, err)
		}
	})
}

func (t *term) compareChecksum(ctx context.Context, o series.Object) error {
	sum, err := t.readBack(ctx, o.Name())
	if err != nil {
		return err
	}
	var stored []byte
	err = get(ctx, t.Store, o.Name()+series.ChecksumSuffix, func(file io.Reader) (err error) {
		stored, err = io.ReadAll(io.LimitReader(file, int64(hex.EncodedLen(len(sum)))))
		return err
	})
	if err == nil && !bytes.Equal(stored, hex.AppendEncode(nil, sum)) {
		return &damagedError{error: fmt.Errorf("%v/%s no longer matches its checksum", t.Store, o.Name()), object: o}
	}
	return err
}

// deleteExpired deletes the expired backups of one branch, that is, of one version of the Raft log
// (see [series.Branches]). It leaves other branches alone, because another copy of this cluster may
// still need them.
func (t *term) deleteExpired(ctx context.Context, branch int, retention series.Retention) error {
	branches, err := series.List(ctx, t.Store, t.cluster)
	if err != nil {
		return err
	}
	expired := branches.Get(branch).Expired(retention, t.Interval, t.number)
	for _, name := range expired {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := t.Store.Delete(ctx, name); err != nil {
			return fmt.Errorf("delete the expired object %s: %w", name, err)
		}
	}
	if len(expired) > 0 {
		t.Logger.Info("deleted expired backups", "destination", t.Store.String(), "objects", len(expired))
	}
	return nil
}

// reportBlockedDeletion names the members whose retention is unknown. That is no failure of the
// backups.
func (t *term) reportBlockedDeletion() {
	unknown := t.peers.unknown()
	othersMayBeStarting := time.Since(t.peers.started) < t.maxPause()
	if len(unknown) > 0 && !othersMayBeStarting {
		t.Logger.Warn(logged.RetentionUnknown, "members", strings.Join(unknown, ", "))
	}
}
