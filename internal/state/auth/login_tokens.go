package auth

import (
	"bytes"
	"cmp"
	"math"
	"strings"

	"github.com/tidwall/btree"

	"github.com/concord-kv/concord/kv"
)

// These constants limit the number of login tokens. At the limit MaxLoginTokens, the tokens need
// about 20 MiB of memory.
//
// When a limit is reached, a login deletes an existing token instead of failing, so no user can
// block the logins of other users. At the limit per user, it deletes a token of the same user. At
// the total limit, it deletes a token of the user with the most tokens. In both cases, it chooses
// the token of that user that expires first.
const (
	MaxLoginTokens        = 1 << 17
	MaxLoginTokensPerUser = MaxLoginTokens / 8
)

const maxExpiredPerPut = 16

// LoginToken is a stored login token.
type LoginToken struct {
	ID       kv.TokenID
	User     string
	Revision uint64 // auth revision at which the password was checked
	// TTL is the lifetime of the token after each renewal, and Deadline is when the token expires.
	// Both are in milliseconds on the cluster's replicated clock.
	TTL, Deadline kv.Time
	// WallDeadline is the wall-clock time at which the token expires, or 0; see [Tables.Deadline].
	WallDeadline int64

	rules ruleSet // of an external login
}

// LoginTokens is the set of login tokens. Only one goroutine may change it. Any
// goroutine may read the result of [LoginTokens.Copy].
type LoginTokens struct {
	// External contains the login tokens of identities from JWT issuers. They have separate limits,
	// so that they cannot evict the login tokens of the cluster's own users.
	External *LoginTokens

	// byMark contains all tokens, sorted by mark. A mark is the first eight bytes of a token's ID.
	// Marks are unique in practice, because IDs are SHA-256 hashes of random tokens.
	byMark *btree.Map[uint64, *LoginToken]
	// byDeadline and byUser contain all tokens, sorted by deadline and by (user, deadline). These
	// indexes and countByUser are nil in the result of Copy.
	byDeadline  *btree.BTreeG[*LoginToken]
	byUser      *btree.BTreeG[*LoginToken]
	countByUser map[string]int
}

// NewLoginTokens returns an empty set.
func NewLoginTokens() *LoginTokens {
	t := newLoginSet()
	t.External = newLoginSet()
	return t
}

func newLoginSet() *LoginTokens {
	options := btree.Options{NoLocks: true}
	return &LoginTokens{
		byMark:     new(btree.Map[uint64, *LoginToken]),
		byDeadline: btree.NewBTreeGOptions(func(a, b *LoginToken) bool { return compareDeadlines(a, b) < 0 }, options),
		byUser: btree.NewBTreeGOptions(func(a, b *LoginToken) bool {
			return cmp.Or(strings.Compare(a.User, b.User), compareDeadlines(a, b)) < 0
		}, options),
		countByUser: map[string]int{},
	}
}

func compareDeadlines(a, b *LoginToken) int {
	return cmp.Or(cmp.Compare(a.Deadline, b.Deadline), bytes.Compare(a.ID[:], b.ID[:]))
}

// Copy returns a read-only copy in O(1) time. Later changes of t do not affect it.
// Only Len, Find, ByMark and Append may be called on the copy.
func (t *LoginTokens) Copy() *LoginTokens {
	return &LoginTokens{byMark: t.byMark.Copy(), External: &LoginTokens{byMark: t.External.byMark.Copy()}}
}

// Len returns the number of tokens, including expired ones that are not yet deleted.
func (t *LoginTokens) Len() int { return t.byMark.Len() }

// LastDeadline returns the latest deadline of all tokens, or 0 if there are none.
func (t *LoginTokens) LastDeadline() kv.Time {
	if last, ok := t.byDeadline.Max(); ok {
		return last.Deadline
	}
	return 0
}

// Find returns the token with this ID. ok is true if the token exists and is valid at the time now.
func (t *LoginTokens) Find(id kv.TokenID, now kv.Time) (token *LoginToken, ok bool) {
	token = t.ByMark(id.Mark())
	return token, token != nil && token.ID == id && now < token.Deadline
}

// ByMark returns the token whose short ID ([kv.TokenID.Mark]) is mark, or nil. The token may have
// expired.
func (t *LoginTokens) ByMark(mark uint64) *LoginToken {
	token, _ := t.byMark.Get(mark)
	return token
}

// Put adds a token, or replaces the one with the same ID. It also deletes some of the
// tokens that have expired at the time now.
func (t *LoginTokens) Put(token LoginToken, now kv.Time) {
	t.Expire(now, maxExpiredPerPut)
	t.delete(token.ID.Mark())
	switch {
	case t.countByUser[token.User] >= MaxLoginTokensPerUser:
		t.deleteEarliest(token.User)
	case t.Len() >= MaxLoginTokens:
		t.deleteEarliest(t.userWithMostTokens())
	}
	t.insert(&token)
}

// Expire deletes at most limit tokens that have expired at the time now.
func (t *LoginTokens) Expire(now kv.Time, limit int) {
	for range limit {
		oldest, ok := t.byDeadline.Min()
		if !ok || oldest.Deadline > now {
			break
		}
		t.delete(oldest.ID.Mark())
	}
}

// NextExpiry returns when the next login token expires, or math.MaxInt64 if there are no tokens.
// The time is rounded up to the next full second, so that one log entry can delete all tokens that
// expire in that second.
func (t *LoginTokens) NextExpiry() kv.Time {
	if first, ok := t.byDeadline.Min(); ok {
		return first.Deadline - first.Deadline%1000 + 1000
	}
	return math.MaxInt64
}

func (t *LoginTokens) insert(token *LoginToken) {
	t.byMark.Set(token.ID.Mark(), token)
	t.byDeadline.Set(token)
	t.byUser.Set(token)
	t.countByUser[token.User]++
}

func (t *LoginTokens) deleteEarliest(user string) {
	var first *LoginToken
	t.byUser.Ascend(&LoginToken{User: user}, func(token *LoginToken) bool {
		first = token
		return false
	})
	t.delete(first.ID.Mark())
}

// userWithMostTokens returns the user with the most login tokens. In a tie, the name that sorts
// first wins. Scanning all users is acceptable, because it takes less time than the password check
// of one login.
func (t *LoginTokens) userWithMostTokens() (name string) {
	most := 0
	for user, n := range t.countByUser { // the result does not depend on the order
		winsTie := n == most && user < name
		if n > most || winsTie {
			name = user
			most = n
		}
	}
	return name
}

// Delete deletes the token with this ID, if it exists.
func (t *LoginTokens) Delete(id kv.TokenID) {
	if token := t.ByMark(id.Mark()); token != nil && token.ID == id {
		t.delete(id.Mark())
	}
}

func (t *LoginTokens) delete(mark uint64) {
	token, ok := t.byMark.Delete(mark)
	if !ok {
		return
	}
	t.byDeadline.Delete(token)
	t.byUser.Delete(token)
	t.countByUser[token.User]--
	if t.countByUser[token.User] == 0 {
		delete(t.countByUser, token.User)
	}
}
