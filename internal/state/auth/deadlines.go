package auth

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// Deadline returns when the access token with the given [kv.TokenID.Mark] expires, in Unix
// milliseconds. It returns 0 for a token without a TTL, and below feature level 4.
//
// Each member compares the deadline with its own clock. That clock may be wrong, so the member only
// rejects the token and does not delete it.
func (t *Tables) Deadline(mark uint64) int64 {
	if t.accessTokens.nextExpiry != math.MaxInt64 {
		if a := t.accessTokenByMark(mark); a != nil {
			return a.deadline
		}
	}
	return 0
}

// WithDeadlines returns tables in which every access token with a TTL also has a wall-clock
// deadline. It returns t itself if no deadline is missing.
//
// The wall-clock time is in Unix milliseconds. If it is 0 (unknown), no deadlines are added.
func (t *Tables) WithDeadlines(now kv.Time, wall int64) *Tables {
	if !t.accessTokens.undated || wall == 0 {
		return t
	}
	return t.editAccessTokens(func(a *accessToken) bool {
		if a.expires != 0 && a.deadline == 0 {
			a.deadline = wall + int64(a.expires-now)
		}
		return true
	})
}

// editAccessTokens returns new tables that contain only the access tokens for which edit returns
// true. edit receives a shallow copy of each token, and may modify that copy.
func (t *Tables) editAccessTokens(edit func(*accessToken) bool) *Tables {
	var list []*accessToken
	for _, old := range t.accessTokens.list {
		if a := *old; edit(&a) {
			list = append(list, &a)
		}
	}
	next := *t
	next.accessTokens = newAccessTokens(list)
	return &next
}

// AppendDeadlines appends the [Tables.Deadline] of each token with a TTL.
func (t *Tables) AppendDeadlines(dst []byte) []byte {
	for _, a := range t.accessTokens.list {
		if a.expires != 0 {
			dst = binary.AppendUvarint(dst, uint64(a.deadline))
		}
	}
	return dst
}

// DecodeDeadlines reads the result of [Tables.AppendDeadlines] into t. It modifies t, so call it
// only directly after [Decode].
func (t *Tables) DecodeDeadlines(data []byte) error {
	r := reader{data: data}
	for _, a := range t.accessTokens.list {
		if a.expires != 0 {
			a.deadline = int64(r.atMost(math.MaxInt64))
		}
	}
	t.accessTokens = newAccessTokens(t.accessTokens.list)
	if len(r.data) > 0 {
		return errInvalidTables
	}
	return r.err
}

// ExpiredToken describes an access token that has expired. Only clusters with feature level 4 or
// higher keep such records. ID is the short form from [kv.TokenID.String].
type ExpiredToken = struct {
	ID, Name, Creator string
	Deadline          int64
}

const maxExpired = 1000

// appendExpired appends the record of a, unless a is a join token or has no deadline.
func appendExpired(list []ExpiredToken, a *accessToken) []ExpiredToken {
	token := a.export()
	if a.deadline == 0 || token.IsJoinToken() {
		return list
	}
	return append(list, ExpiredToken{ID: a.id.String(), Name: a.label, Creator: a.creator, Deadline: a.deadline})
}

// KnowsToken reports whether an access token exists, or is in [Tables.ExpiredTokens].
func (t *Tables) KnowsToken(id kv.TokenID) bool {
	short := id.String()
	return t.findAccessToken(id) != nil || slices.ContainsFunc(t.expired, func(e ExpiredToken) bool { return e.ID == short })
}

// ExpiredTokens returns the most recently expired tokens, oldest first. The caller must not modify
// the result.
func (t *Tables) ExpiredTokens() []ExpiredToken { return t.expired }

// Expiring returns the remaining milliseconds of each token that expires soon, by token name. Pass
// the current time on the cluster's replicated clock and on the wall clock.
func (t *Tables) Expiring(now kv.Time, wall int64) map[string]int64 {
	all := map[string]int64{}
	const maxNotice = 14 * 24 * 3600 * 1000
	for _, a := range t.accessTokens.list {
		left := int64(a.expires - now)
		if a.deadline != 0 {
			left = a.deadline - wall
		}
		forJoin := strings.HasPrefix(a.label, kv.JoinTokenPrefix) || strings.HasPrefix(a.label, kv.JoiningTokenPrefix)
		notice := min(int64(a.expires-a.created)/10, maxNotice)
		expiresSoon := a.expires != 0 && left > 0 && left < notice
		if expiresSoon && !forJoin {
			all[cmp.Or(a.label, a.id.String())] = left
		}
	}
	return all
}
