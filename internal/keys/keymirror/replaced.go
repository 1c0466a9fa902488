package keymirror

import (
	"context"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// ErrReplaced means that the revisions which a client knows belong to an earlier cluster. It matches [kv.ErrCompacted],
// because the remedy is the same: read the keys again.
var ErrReplaced = &kv.Error{Code: kv.OutOfRange, Message: "the cluster was restored or created again", Err: kv.ErrCompacted}

// CheckRevision returns [ErrReplaced] if the cluster has not reached a revision that the caller has already seen. Call it
// after a member has reported a lower revision: only a linearizable read shows whether that member merely lags. The caller
// must be permitted to read key.
func CheckRevision(ctx context.Context, s pager.Reader, key []byte, seen kv.Revision) error {
	res, err := s.Range(ctx, kv.Range{Key: key, CountOnly: true})
	if err == nil && res.Revision < seen {
		return kv.Errorf(kv.OutOfRange, "%w: its revision has decreased from %d to %d", ErrReplaced, seen, res.Revision)
	}
	return err
}
