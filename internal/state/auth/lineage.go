package auth

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// lineage is the chain of callers that have created a credential, oldest first. For example, if the
// user alice creates the token ci, and ci creates another token, that token has the lineage
// "user:alice", "token:ci". For a user, the chain ends with the caller that has set the password.
//
// An entry is "user:NAME", "token:NAME", "machine:NAME", or a [trust.Account] that follows its
// "issuer:NAME" and "rule:NAME". A lineage is recorded from feature level 4. It is immutable, and
// remains when its callers are deleted.
type lineage []string

const (
	userPrefix, tokenPrefix, machinePrefix = "user:", "token:", "machine:"
	issuerPrefix, rulePrefix               = "issuer:", "rule:"
	// unknownCaller stands for an unknown creator in a [lineage]. A lineage lists who created a
	// credential, who created that creator, and so on.
	unknownCaller = "?"
	// maxLineage limits how many ancestors are recorded for a credential: its creator, the
	// creator's creator, and so on. Tokens that keep creating their own successors would otherwise
	// grow this list forever.
	maxLineage = 32
)

// with returns l with the given names appended. If l already contains one of these names, the
// earlier occurrence is removed.
func (l lineage) with(names ...string) lineage {
	l = slices.Concat(slices.DeleteFunc(slices.Clone(l), func(name string) bool { return slices.Contains(names, name) }), names)
	// Shorten a list that is too long by replacing its middle names with "?".
	if len(l) > maxLineage {
		return slices.Concat(l[:maxLineage/2], lineage{unknownCaller}, l[len(l)-maxLineage/2+1:])
	}
	return l
}

// ownLineage returns who created u, who created that creator, and so on. The earliest creator comes
// first, and u itself is last; see [lineage].
func (u *user) ownLineage() lineage {
	if u.lineage == nil {
		return lineage{unknownCaller, userPrefix + u.name}
	}
	return u.lineage.with(userPrefix + u.name)
}

// tokenLineage returns the ancestry of an access token: first its chain of creators, then its own
// name. The callback looks up a token by name. depth is the recursion depth.
func tokenLineage(a *accessToken, find func(name string) *accessToken, depth int) lineage {
	token, l := a.export(), a.lineage
	if l == nil && a.creator != "" {
		l = creatorLineage(a, find, depth)
	}
	if machine := token.MachineName(); machine != "" {
		return l.with(machinePrefix+machine, a.name)
	}
	if l == nil && !token.OfFirstMachine() {
		l = lineage{unknownCaller}
	}
	return l.with(a.name)
}

// creatorLineage returns who created an access token, who created that creator, and so on. It is
// for tokens from feature level 3, which store only the name of their direct creator.
func creatorLineage(a *accessToken, find func(name string) *accessToken, depth int) lineage {
	creator := find(a.creator)
	stillExists := creator != nil && creator != a && creator.created <= a.created // a newer token only has the same name
	if stillExists && depth < maxLineage {
		return tokenLineage(creator, find, depth+1)
	}
	l := lineage{unknownCaller}
	if a.origin != "" {
		l = l.with(machinePrefix + a.origin)
	}
	return l.with(qualified(a.creator))
}

// qualified converts a plain user name such as "alice" to "user:alice". A name that contains a
// colon stays unchanged. Credentials store the names of their creators in this form.
func qualified(name string) string {
	if strings.Contains(name, ":") {
		return name
	}
	return userPrefix + name
}

// tokenFinder returns a function that looks up an access token by a name of the form "token:NAME";
// see [kv.TokenUser].
func (t *Tables) tokenFinder() func(string) *accessToken {
	var byName map[string]*accessToken
	return func(name string) *accessToken {
		if byName == nil {
			byName = map[string]*accessToken{}
			for _, a := range t.accessTokens.list {
				byName[a.name] = a
			}
		}
		return byName[name]
	}
}

// lineage returns the chain of creators for a credential that this caller creates. The earliest
// creator comes first, and the caller itself is last. It returns nil if the caller has no name.
func (s *Subject) lineage() lineage {
	switch {
	case s.accessToken != nil:
		return tokenLineage(s.accessToken, s.tables.tokenFinder(), 0)
	case s.external != nil:
		return s.user.lineage.with(trust.Account(s.external.User))
	case s.user != nil:
		return s.user.ownLineage()
	}
	return nil
}

// RecordTokenCreator records who has created the given token: the caller, the creator of that
// caller, and so on. It modifies t, so call it before other goroutines can read t.
func (t *Tables) RecordTokenCreator(id kv.TokenID, caller *Subject) {
	a := t.findAccessToken(id)
	a.lineage = caller.lineage()
	if a.lineage != nil {
		return
	}
	// If this is the root token of a machine that joins the cluster, give it the same creators as
	// the join token. The join token is already deleted, so copy them from the temporary token that
	// reserves the machine's name.
	if token := a.export(); token.Machine != "" {
		if reservation := t.tokenFinder()(tokenPrefix + kv.JoiningTokenPrefix + token.Machine); reservation != nil {
			a.lineage = reservation.lineage
		}
	}
}

// RecordPasswordSetter records who has set a user's password, if c adds a user or sets a password.
// It stores a chain of names: the caller, whoever created the caller's credential, and so on. It
// modifies t in place, so call it only on a fresh result of [Tables.With].
func (t *Tables) RecordPasswordSetter(c *Change, caller *Subject) {
	u := t.findUser([]byte(c.Name))
	setsPassword := c.Op == SetPassword && !u.noPassword
	if c.Op == AddUser || setsPassword {
		u.lineage = caller.lineage()
	}
}

func (t *Tables) usersAndTokens() []*user {
	all := slices.Clone(t.users)
	for _, a := range t.accessTokens.list {
		all = append(all, a.user)
	}
	return all
}

// AppendRecords encodes the credential data that feature level 4 has added, in this order:
//   - for each user and access token, the number of its creators and their names
//   - for each login token, its wall-clock deadline
//   - the number of expired access tokens, and the ID, name, creator and deadline of each
func (t *Tables) AppendRecords(dst []byte, logins *LoginTokens) []byte {
	for _, u := range t.usersAndTokens() {
		dst = binary.AppendUvarint(dst, uint64(len(u.lineage)))
		for _, name := range u.lineage {
			dst = appendString(dst, name)
		}
	}
	for _, login := range logins.byMark.Values() {
		dst = binary.AppendUvarint(dst, uint64(login.WallDeadline))
	}
	dst = binary.AppendUvarint(dst, uint64(len(t.expired)))
	for _, e := range t.expired {
		dst = binary.AppendUvarint(appendString(appendString(appendString(dst, e.ID), e.Name), e.Creator), uint64(e.Deadline))
	}
	return dst
}

// DecodeRecords decodes the output of [Tables.AppendRecords]: who created each credential, when
// each login expires, and which tokens have expired. It modifies t and logins in place, so call it
// only directly after [Decode].
func (t *Tables) DecodeRecords(data []byte, logins *LoginTokens) error {
	r := reader{data: data}
	text := func() string { return r.string(math.MaxInt32) }
	for _, u := range t.usersAndTokens() {
		for n := r.atMost(maxLineage); n > 0 && r.err == nil; n-- {
			u.lineage = append(u.lineage, text())
		}
	}
	for _, login := range logins.byMark.Values() {
		login.WallDeadline = int64(r.atMost(math.MaxInt64))
	}
	for n := r.atMost(maxExpired); n > 0 && r.err == nil; n-- {
		t.expired = append(t.expired, ExpiredToken{
			ID:       text(),
			Name:     text(),
			Creator:  text(),
			Deadline: int64(r.atMost(math.MaxInt64)),
		})
	}
	if len(r.data) > 0 {
		return errInvalidTables
	}
	return r.err
}
