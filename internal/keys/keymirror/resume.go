package keymirror

import (
	"context"
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/keys/digest"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// checkHistory returns [ErrReplaced] if it finds that the cluster was restored from a backup.
// It compares the copy with the keys of the cluster at the same revision. A difference reveals a
// restore even if the cluster ID and the revision do not.
func (f *follower) checkHistory(ctx context.Context, digests digest.Source) error {
	equal, err := f.compareDigests(ctx, digests)
	if equal {
		return nil
	}
	if retry.Temporary(err) { // a download would add load, or fail too
		return err
	}
	return f.compareKeys(ctx)
}

// compareDigests reports whether the hashes of a member prove that the copy is right.
func (f *follower) compareDigests(ctx context.Context, digests digest.Source) (equal bool, _ error) {
	unproven := slices.Sorted(f.copy.Keys())
	r := digest.Request{Revision: f.revision, Level: f.Level}
	for {
		page, err := digests(ctx, r)
		if err != nil {
			return false, err
		}
		if page.Keys < 0 || page.Keys > int64(len(unproven)) {
			return false, nil
		}
		keys := unproven[:page.Keys]
		unproven = unproven[page.Keys:]
		if page.Sum != digest.OfAll(len(keys), func(i int) digest.Sum { return f.copy.Digest(keys[i]) }) {
			return false, nil
		}
		if !page.More || len(keys) == 0 {
			return !page.More && len(unproven) == 0, nil
		}
		r.After = []byte(keys[len(keys)-1])
	}
}

// compareKeys downloads the keys, and returns [ErrReplaced] if they differ from the copy.
func (f *follower) compareKeys(ctx context.Context) error {
	unseen := 0
	for range f.copy.Keys() {
		unseen++
	}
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
