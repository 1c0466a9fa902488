package auth

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// The snapshot format of tables and login tokens. Numbers are unsigned varints;
// strings have a length and bytes. Lists are sorted, so equal tables have equal
// encodings.
//
//	tables     = enabled revision n user… n role… n access…
//	user       = name hash noPassword credentialsRevision n role-name…
//	role       = name n permission…
//	permission = access-type key end
//	access     = id (32 bytes) label created expires n role-name… n permission…
//	tokens     = n (id (32 bytes) user revision ttl deadline)…

var (
	errTruncated     = errors.New("auth tables are truncated or contain an invalid number")
	errInvalidTables = errors.New("invalid auth tables: names are not sorted, or a role does not exist")
	errTooManyTokens = errors.New("auth tables contain more login tokens than the maximum")
)

// Append appends the encoded tables to dst.
func (t *Tables) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(appendBool(dst, t.enabled), t.revision)
	dst = binary.AppendUvarint(dst, uint64(len(t.users)))
	for _, u := range t.users {
		dst = u.append(dst)
	}
	dst = binary.AppendUvarint(dst, uint64(len(t.roles)))
	for _, r := range t.roles {
		dst = r.append(dst)
	}
	dst = binary.AppendUvarint(dst, uint64(len(t.accessTokens.list)))
	for _, a := range t.accessTokens.list {
		dst = a.append(dst)
	}
	return dst
}

func (u *user) append(dst []byte) []byte {
	dst = appendBool(appendString(appendString(dst, u.name), u.hash), u.noPassword)
	dst = binary.AppendUvarint(dst, u.credentialsRevision)
	return appendStrings(dst, u.roles)
}

func (r *role) append(dst []byte) []byte {
	return appendPermissions(appendString(dst, r.name), r.permissions)
}

func (a *accessToken) append(dst []byte) []byte {
	dst = appendString(append(dst, a.id[:]...), a.label)
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(a.created)), uint64(a.expires))
	return appendPermissions(appendStrings(dst, a.roles), a.permissions)
}

func appendPermissions(dst []byte, list []kv.Permission) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for _, p := range list {
		dst = binary.AppendUvarint(dst, uint64(p.Access))
		dst = appendString(appendString(dst, p.Key), p.End)
	}
	return dst
}

// AppendChanged appends the current state of the user and the role that c changed. The
// state machine adds these bytes to the running hash of its state.
func (t *Tables) AppendChanged(dst []byte, c *Change) []byte {
	dst = binary.AppendUvarint(appendBool(append(dst, byte(c.Op)), t.enabled), t.revision)
	dst = appendString(appendString(dst, c.Name), c.Role)
	if u := t.findUser([]byte(c.Name)); u != nil {
		dst = u.append(dst)
	}
	if r := t.findRole(c.Role); r != nil {
		dst = r.append(dst)
	}
	return dst
}

// AppendAccessToken appends an access token, or nothing if the token does not exist.
// The state machine adds these bytes to the running hash of its state.
func (t *Tables) AppendAccessToken(dst []byte, id kv.TokenID) []byte {
	if a := t.findAccessToken(id); a != nil {
		dst = a.provenance.append(a.append(dst))
	}
	return dst
}

// Append appends the encoded login tokens to dst.
func (t *LoginTokens) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(t.Len()))
	t.byMark.Scan(func(_ uint64, token *LoginToken) bool {
		dst = appendString(append(dst, token.ID[:]...), token.User)
		dst = binary.AppendUvarint(dst, token.Revision)
		dst = binary.AppendUvarint(dst, uint64(token.TTL))
		dst = binary.AppendUvarint(dst, uint64(token.Deadline))
		return true
	})
	return dst
}

func appendString[T ~string | ~[]byte](dst []byte, s T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(s))), s...)
}

func appendStrings(dst []byte, list []string) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for _, s := range list {
		dst = appendString(dst, s)
	}
	return dst
}

func appendBool(dst []byte, b bool) []byte {
	if b {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// Decode decodes the auth tables and then the login tokens. Any further data is an error. Set
// noAccessTokens for the older format, which has no access tokens. The results do not share memory
// with data.
func Decode(data []byte, noAccessTokens bool) (*Tables, *LoginTokens, error) {
	r := reader{data: data, noAccessTokens: noAccessTokens}
	t := r.tables()
	tokens := NewLoginTokens()
	r.loginTokens(tokens)
	if len(r.data) > 0 && r.err == nil {
		r.err = errInvalidTables
	}
	if r.err != nil {
		return nil, nil, r.err
	}
	return t, tokens, nil
}

// reader decodes values. After the first error, which it retains, it returns only zero values.
type reader struct {
	data           []byte
	noAccessTokens bool // see Decode
	err            error
}

func (r *reader) fail(err error) {
	if r.err == nil {
		r.err = err
		r.data = nil
	}
}

func (r *reader) atMost(limit uint64) uint64 {
	n, w := binary.Uvarint(r.data)
	if w <= 0 || n > limit {
		r.fail(errTruncated)
		return 0
	}
	r.data = r.data[w:]
	return n
}

func (r *reader) bool() bool { return r.atMost(1) == 1 }

func (r *reader) string(limit uint64) string {
	n := r.atMost(min(limit, uint64(len(r.data))))
	if n > uint64(len(r.data)) {
		r.fail(errTruncated)
		return ""
	}
	s := string(r.data[:n])
	r.data = r.data[n:]
	return s
}

// repeat reads a number n and calls read n times. Each call must read at least one byte, so a
// number greater than the remaining size is an error.
func (r *reader) repeat(read func()) {
	for n := r.atMost(uint64(len(r.data))); n > 0 && r.err == nil; n-- {
		read()
	}
}

func (r *reader) names() (names []string) {
	r.repeat(func() { names = append(names, r.string(kv.MaxAuthName)) })
	return names
}

func (r *reader) tables() *Tables {
	t := &Tables{enabled: r.bool(), revision: r.atMost(math.MaxUint64)}
	r.repeat(func() {
		u := new(user)
		u.name = r.string(kv.MaxAuthName)
		u.hash = r.string(maxHashBytes)
		u.noPassword = r.bool()
		u.credentialsRevision = r.atMost(t.revision)
		u.roles = r.names()
		t.users = append(t.users, u)
	})
	r.repeat(func() {
		t.roles = append(t.roles, &role{name: r.string(kv.MaxAuthName), permissions: r.permissions()})
	})
	var tokens []*accessToken
	if !r.noAccessTokens {
		r.repeat(func() { tokens = append(tokens, r.accessToken()) })
	}
	t.accessTokens = newAccessTokens(tokens)
	if r.err == nil && !t.valid() {
		r.fail(errInvalidTables)
	}
	if r.err != nil {
		return nil
	}
	cache := grantsCache{}
	for _, u := range t.users {
		u.grants = cache.grantsFor(t, u.roles)
	}
	for _, a := range t.accessTokens.list {
		a.grants = t.computeGrants(a.roles, a.permissions)
	}
	return t
}

func (r *reader) permissions() (list []kv.Permission) {
	r.repeat(func() {
		p := kv.Permission{Access: kv.Access(r.atMost(uint64(kv.ReadWriteAccess)))}
		p.Key = []byte(r.string(math.MaxInt32))
		p.End = []byte(r.string(math.MaxInt32))
		if !validRange(&p) {
			r.fail(errInvalidTables)
		}
		list = append(list, p)
	})
	return list
}

func (r *reader) accessToken() *accessToken {
	n := kv.AccessToken{ID: r.tokenID(), Name: r.string(kv.MaxTokenName)}
	n.Created = kv.Time(r.atMost(math.MaxInt64))
	n.Expires = kv.Time(r.atMost(math.MaxInt64))
	roles := r.names()
	return newAccessToken(&n, roles, r.permissions())
}

func (r *reader) tokenID() (id kv.TokenID) {
	if len(r.data) < len(id) {
		r.fail(errTruncated)
		return id
	}
	r.data = r.data[copy(id[:], r.data):]
	return id
}

// valid reports whether all lists are sorted without duplicates, and all roles of
// users and access tokens exist.
func (t *Tables) valid() bool {
	if !strictlySorted(t.Users()) || !strictlySorted(t.Roles()) || t.revision == 0 {
		return false
	}
	for _, u := range t.users {
		if u.name == "" || !strictlySorted(u.roles) {
			return false
		}
		for _, name := range u.roles {
			if name != kv.RootName && t.findRole(name) == nil {
				return false
			}
		}
	}
	for _, r := range t.roles {
		if r.name == "" || !sortedByKey(r.permissions) {
			return false
		}
	}
	return t.validAccessTokens()
}

func (t *Tables) validAccessTokens() bool {
	labels := map[string]bool{}
	for i, a := range t.accessTokens.list {
		if i > 0 && t.accessTokens.marks[i-1] >= t.accessTokens.marks[i] {
			return false
		}
		if checkTokenID(a.id) != nil || checkLabel(a.label) != nil || labels[a.label] {
			return false
		}
		if !strictlySorted(a.roles) || !sortedByKey(a.permissions) {
			return false
		}
		labels[a.label] = a.label != "" // several tokens can have no name
		for _, name := range a.roles {
			if !t.accessTokenRoleExists(name) {
				return false
			}
		}
	}
	return len(t.accessTokens.list) <= kv.MaxAccessTokens
}

func sortedByKey(list []kv.Permission) bool {
	return slices.IsSortedFunc(list, func(a, b kv.Permission) int { return bytes.Compare(a.Key, b.Key) })
}

func strictlySorted(names []string) bool {
	for i := 1; i < len(names); i++ {
		if names[i-1] >= names[i] {
			return false
		}
	}
	return true
}

func (r *reader) loginTokens(t *LoginTokens) {
	last := uint64(0)
	r.repeat(func() {
		var token LoginToken
		token.ID = r.tokenID()
		token.User = r.string(kv.MaxAuthName)
		token.Revision = r.atMost(math.MaxUint64)
		token.TTL = kv.Time(r.atMost(math.MaxInt64))
		token.Deadline = kv.Time(r.atMost(math.MaxInt64))
		if r.err == nil && last >= token.ID.Mark() && t.Len() > 0 {
			r.fail(errInvalidTables)
			return
		}
		last = token.ID.Mark()
		if t.Len() == MaxLoginTokens {
			r.fail(errTooManyTokens)
			return
		}
		t.insert(&token)
	})
}
