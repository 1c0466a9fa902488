package keymirror

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// checkHistory returns [ErrReplaced] if it finds that the cluster was restored from a backup.
func (f *follower) checkHistory(ctx context.Context) error {
	unseen := 0
	for range f.copy.Keys() {
		unseen++
	}
	// Read the keys from the cluster at the revision of our cached copy, and compare them with that
	// copy. A difference reveals a restore even if the cluster ID and the revision do not.
	r := kv.Range{Key: f.Watch.Key, End: f.Watch.End, Level: f.Level, Revision: f.revision}
	for page, err := range pager.Pages(ctx, f.source, r) {
		if errors.Is(err, kv.ErrFutureRevision) {
			err = CheckRevision(ctx, f.source, r.Key, f.revision)
			if err == nil {
				err = errLagging
			}
		}
		if err != nil {
			return err
		}
		for i := range page.KVs {
			if _, same := f.copy.Compare(&page.KVs[i]); !same {
				return ErrReplaced
			}
		}
		unseen -= len(page.KVs)
	}
	if unseen != 0 {
		return ErrReplaced
	}
	return nil
}
