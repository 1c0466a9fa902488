package keymirror

import (
	"context"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// ErrReplaced means that the revisions which a client knows belong to an earlier cluster. It
// matches [kv.ErrCompacted], because the remedy is the same: read the keys again.
var ErrReplaced = &kv.Error{Code: kv.OutOfRange, Message: "the cluster was restored or created again", Err: kv.ErrCompacted}

// CheckRevision returns [ErrReplaced] if the cluster's revision has dropped below one that the
// caller has seen. Pass any key that the caller may read.
func CheckRevision(ctx context.Context, s pager.Reader, key []byte, seen kv.Revision) error {
	// Use a linearizable read, so that a lagging member is not mistaken for a restored cluster.
	res, err := s.Range(ctx, kv.Range{Key: key, CountOnly: true})
	if err == nil && res.Revision < seen {
		return kv.Errorf(kv.OutOfRange, "%w: its revision has decreased from %d to %d", ErrReplaced, seen, res.Revision)
	}
	return err
}
