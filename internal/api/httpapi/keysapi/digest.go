package keysapi

import (
	"crypto/sha256"
	"errors"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/keys/digest"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// parseDigest returns the digest of the client's copy of the keys, or nil if the request has none.
func parseDigest(p *httpapi.Params) (*httpapi.Digest, error) {
	copied := p.Digest("digest")
	if copied == nil {
		return nil, p.Err()
	}
	if !p.Flag("initial") {
		return nil, httpapi.Invalid(`the parameter "digest" needs "initial"`, "add initial, or remove digest")
	}
	p.Exclude("digest", "where", "changed", "keys-only") // the client would not have all keys and values
	return copied, p.Err()
}

// findCopy returns a revision at which the keys have the digest of the client's copy. found is
// false if the client needs all keys again.
//
// The position of the client proves nothing by itself: if all members were rolled back, the cluster
// has the same ID, and has used the same revisions for other changes.
func findCopy(r *httpapi.Request, ranges []keyRange, copied httpapi.Digest, position kv.Revision) (_ kv.Revision, found bool, _ error) {
	stored, rev, err := digestAt(r, ranges, position)
	if errors.Is(err, kv.ErrCompacted) { // the keys may be the same as before the outage
		stored, rev, err = digestAt(r, ranges, 0)
	}
	if errors.Is(err, kv.ErrCompacted) || errors.Is(err, kv.ErrFutureRevision) {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, err
	}
	return rev, stored == copied, nil
}

// digestAt returns the digest of the keys at a revision, and this revision. 0 means the latest one.
// It reads with the permissions of the caller.
func digestAt(r *httpapi.Request, ranges []keyRange, rev kv.Revision) (httpapi.Digest, kv.Revision, error) {
	all := sha256.New()
	p := pager.Pager{Store: r.Store, OneMember: true, Rest: kv.Range{Revision: rev}}
	for _, x := range ranges {
		p.Rest.Key, p.Rest.End = x.key, x.end
		for more := true; more; {
			page, err := p.Next(r.Context(), 0)
			if err != nil {
				return httpapi.Digest{}, 0, err
			}
			for i := range page.KVs {
				sum := digest.Of(&page.KVs[i], digest.WholeKeys)
				all.Write(sum[:])
			}
			more = page.More
		}
	}
	return httpapi.Digest(all.Sum(nil)), p.Rest.Revision, nil
}
