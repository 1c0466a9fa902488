package auth

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// lineage names the callers that have led to a token, or to the password of a user, oldest first: "user:NAME", "token:NAME",
// "machine:NAME", and a [trust.Account] after its "issuer:NAME" and "rule:NAME". It is recorded from feature level 4,
// outlives these callers, and is immutable.
type lineage []string

const (
	userPrefix, tokenPrefix, machinePrefix = "user:", "token:", "machine:"
	issuerPrefix, rulePrefix               = "issuer:", "rule:"
	// unknownCaller stands for callers that are not recorded.
	unknownCaller = "?"
	// maxLineage limits the lineage of a token that replaces itself again and again. The middle is dropped.
	maxLineage = 32
)

func (l lineage) with(names ...string) lineage {
	l = slices.Concat(slices.DeleteFunc(slices.Clone(l), func(name string) bool { return slices.Contains(names, name) }), names)
	if len(l) > maxLineage {
		return slices.Concat(l[:maxLineage/2], lineage{unknownCaller}, l[len(l)-maxLineage/2+1:])
	}
	return l
}

// ownLineage includes the user itself.
func (u *user) ownLineage() lineage {
	if u.lineage == nil {
		return lineage{unknownCaller, userPrefix + u.name}
	}
	return u.lineage.with(userPrefix + u.name)
}

// tokenLineage includes the token itself. For a token from feature level 3, it follows the creators that still exist.
func tokenLineage(a *accessToken, find func(name string) *accessToken, depth int) lineage {
	token, l := a.export(), a.lineage
	if l == nil && a.creator != "" {
		if creator := find(a.creator); creator != nil && creator != a && creator.created <= a.created && depth < maxLineage {
			l = tokenLineage(creator, find, depth+1)
		} else {
			l = (lineage{unknownCaller})
			if a.origin != "" {
				l = l.with(machinePrefix + a.origin)
			}
			l = l.with(qualified(a.creator))
		}
	}
	if machine := token.MachineName(); machine != "" {
		return l.with(machinePrefix+machine, a.name)
	}
	if l == nil && !token.OfFirstMachine() {
		l = lineage{unknownCaller}
	}
	return l.with(a.name)
}

// qualified converts a [CallerName].
func qualified(name string) string {
	if strings.Contains(name, ":") {
		return name
	}
	return userPrefix + name
}

// tokenFinder returns a function that finds a token by its [kv.TokenUser].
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

// RecordTokenCreator completes tables to which this token has just been added.
func (t *Tables) RecordTokenCreator(id kv.TokenID, caller *Subject) {
	a := t.findAccessToken(id)
	a.lineage = caller.lineage()
	if a.lineage != nil {
		return
	}
	// A machine gets its token after its invitation is gone. That invitation has created the reservation of its name.
	if token := a.export(); token.Machine != "" {
		if reservation := t.tokenFinder()(tokenPrefix + kv.JoiningTokenPrefix + token.Machine); reservation != nil {
			a.lineage = reservation.lineage
		}
	}
}

// RecordPasswordSetter completes tables that [Tables.With] has just returned for c.
func (t *Tables) RecordPasswordSetter(c *Change, caller *Subject) {
	if u := t.findUser([]byte(c.Name)); c.Op == AddUser || c.Op == SetPassword && !u.noPassword {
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

// AppendRecords appends the records of feature level 4 about all credentials.
//
//	records = (n name…)… deadline… n (id name creator deadline)…    per user and token, per login token, expired tokens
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

// DecodeRecords completes tables and login tokens that were just decoded.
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
		t.expired = append(t.expired, ExpiredToken{text(), text(), text(), int64(r.atMost(math.MaxInt64))})
	}
	if len(r.data) > 0 {
		return errInvalidTables
	}
	return r.err
}
