package keymirror

import (
	"context"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// ErrReplaced means that the revisions which a client knows belong to an earlier cluster. It matches [kv.ErrCompacted],
// because the remedy is the same: read the keys again.
var ErrReplaced = &kv.Error{Code: kv.OutOfRange, Message: "the cluster was restored or created again", Err: kv.ErrCompacted}

// CheckRevision returns [ErrReplaced] if the cluster's revision is lower than one that the caller saw earlier. Call it when a member
// reports such a lower revision. It makes a linearizable read of the given key, to rule out that the member merely lags. The caller
// needs read permission for this key.
func CheckRevision(ctx context.Context, s pager.Reader, key []byte, seen kv.Revision) error {
	res, err := s.Range(ctx, kv.Range{Key: key, CountOnly: true})
	if err == nil && res.Revision < seen {
		return kv.Errorf(kv.OutOfRange, "%w: its revision has decreased from %d to %d", ErrReplaced, seen, res.Revision)
	}
	return err
}
