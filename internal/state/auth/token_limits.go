package auth

import (
	"cmp"
	"encoding/binary"
	"iter"
	"math"

	"github.com/concord-kv/concord/kv"
)

// Limits returns the limits of the caller's access token. A caller without an access token has no
// limits.
func (s *Subject) Limits() kv.TokenLimits {
	if s.accessToken == nil {
		return kv.TokenLimits{}
	}
	return s.accessToken.limits
}

// TokenLimits returns the limits of the access token whose short ID ([kv.TokenID.Mark]) is mark,
// and whether this token exists. While authentication is disabled, no limits apply, so the returned
// limits are zero.
func (t *Tables) TokenLimits(mark uint64) (_ kv.TokenLimits, exists bool) {
	a := t.accessTokenByMark(mark)
	if a == nil || !t.enabled {
		return kv.TokenLimits{}, a != nil
	}
	return a.limits, true
}

// LimitedTokens yields the name ([kv.TokenUser]) and the limits of each access token that has
// limits.
func (t *Tables) LimitedTokens() iter.Seq2[string, kv.TokenLimits] {
	return func(yield func(string, kv.TokenLimits) bool) {
		for _, a := range t.accessTokens.list {
			if a.limits != (kv.TokenLimits{}) && !yield(a.name, a.limits) {
				return
			}
		}
	}
}

var errSuspendsItself = kv.Errorf(kv.FailedPrecondition, "an access token cannot suspend itself; use another token")

// LimitAccessToken returns new tables in which the access token id has the given limits. The
// argument by is the caller that requests the change.
func (t *Tables) LimitAccessToken(by *Subject, id kv.TokenID, limits kv.TokenLimits) (*Tables, error) {
	old := t.findAccessToken(id)
	if old == nil {
		return nil, kv.ErrTokenNotFound
	}
	suspendsRoot := limits.Suspended && old.grants.root
	switch {
	case old.grants.root && !by.IsRoot():
		return nil, kv.ErrPermissionDenied
	case limits.Suspended && by.accessToken == old:
		return nil, errSuspendsItself
	case suspendsRoot && t.enabled && !t.hasPermanentRoot(old):
		return nil, kv.ErrLastRoot
	}
	changed := *old
	changed.limits = limits
	return t.replaceAccessToken(old, &changed), nil
}

// AppendTokenLimits appends the encoded limits of the access tokens to dst. It skips tokens without
// limits. The format is:
//
//	limits = (index-of-token rate watches leases suspended)…
func (t *Tables) AppendTokenLimits(dst []byte) []byte {
	for i, a := range t.accessTokens.list {
		if a.limits == (kv.TokenLimits{}) {
			continue
		}
		for _, n := range [...]int64{int64(i), a.limits.Rate, a.limits.Watches, a.limits.Leases} {
			dst = binary.AppendUvarint(dst, uint64(n))
		}
		dst = appendBool(dst, a.limits.Suspended)
	}
	return dst
}

// DecodeTokenLimits reads the result of [Tables.AppendTokenLimits] into t. It modifies t, so call
// it only directly after [Decode].
func (t *Tables) DecodeTokenLimits(data []byte) error {
	r, list := reader{data: data}, t.accessTokens.list
	limit := func() int64 { return int64(r.atMost(kv.MaxTokenLimit)) }
	for next := uint64(0); len(r.data) > 0; next++ {
		at := r.atMost(math.MaxInt32)
		l := kv.TokenLimits{Rate: limit(), Watches: limit(), Leases: limit(), Suspended: r.bool()}
		if at < next || at >= uint64(len(list)) || l == (kv.TokenLimits{}) {
			return cmp.Or(r.err, errInvalidTables)
		}
		list[at].limits = l
		next = at
	}
	return r.err
}
