package auth

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

func wantError(t testing.TB, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: got error %v, want %v", what, got, want)
	}
}

func wantEqual[T any](t testing.TB, what string, got, want T) {
	t.Helper()
	if reflect.DeepEqual(got, want) {
		return // faster than cmp.Diff
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// mustApply applies changes that must succeed.
func mustApply(t testing.TB, tables *Tables, changes ...Change) *Tables {
	t.Helper()
	for i := range changes {
		next, err := tables.With(&changes[i])
		if err != nil {
			t.Fatalf("change %+v: %v", changes[i], err)
		}
		tables = next
	}
	return tables
}

// newEnabled returns tables with the user root and enabled authentication.
func newEnabled(t testing.TB) *Tables {
	t.Helper()
	return mustApply(t, New(), Change{Op: AddUser, Name: "root"}, Change{Op: GrantRole, Name: "root", Role: "root"}, Change{Op: Enable})
}

func permission(access kv.Access, key, end string) kv.Permission {
	return kv.Permission{Access: access, Key: []byte(key), End: []byte(end)}
}

// encode returns tables and login tokens as a snapshot contains them.
func encode(tables *Tables, tokens *LoginTokens) []byte {
	if tokens == nil {
		tokens = NewLoginTokens()
	}
	return tokens.Append(tables.Append(nil))
}

// The first cases are those of etcd's server/auth/range_perm_cache_test.go. The
// others test ranges that have no end.
func TestPermissionsOfARangeAreMerged(t *testing.T) {
	for _, c := range []struct {
		granted  string // ranges "key..end", separated by spaces
		key, end string
		want     bool
	}{
		{"a..c x..z", "a", "z", false},
		{"a..f c..d f..z", "a", "z", true},
		{"a..d a..b c..f", "a", "f", true},
		{"a..d a..b c..f", "a", "\x00", false},
		{"a..\x00", "a", "\x00", true},
		{"\x00..\x00", "a", "\x00", true},
		{"\x00..\x00", "\x00", "\x00", true},
		{"a..c x..z", "f", "", false},
		{"a..f c..d f..z", "b", "", true},
		{"a..d a..b c..f", "d", "", true},
		{"a..d a..b c..f", "f", "", false},
		{"a..d a..b c..\x00", "f", "", true},
		{"a.. a\x00..b", "a", "b", true},
		{"a..", "a", "a\x00", true},
		{"a..", "a", "a\x00\x00", false},
		{"b..d", "c", "a", true}, // an empty range: only c is checked
		{"b..d", "e", "a", false},
		{"b..d", "a", "c", false},
	} {
		tables := mustApply(t, newEnabled(t), Change{Op: AddUser, Name: "u"}, Change{Op: AddRole, Role: "r"}, Change{Op: GrantRole, Name: "u", Role: "r"})
		for part := range strings.SplitSeq(c.granted, " ") {
			key, end, _ := strings.Cut(part, "..")
			tables = mustApply(t, tables, Change{Op: GrantPermission, Role: "r", Permission: permission(kv.ReadAccess, key, end)})
		}
		s := tables.Subject([]byte("u"), tables.Revision())
		if got := s.CheckKeys(kv.ReadAccess, []byte(c.key), []byte(c.end)) == nil; got != c.want {
			t.Errorf("read of %q..%q with read permission for %q: allowed = %v, want %v", c.key, c.end, c.granted, got, c.want)
		}
		wantError(t, fmt.Sprintf("write of %q..%q with read permission for %q", c.key, c.end, c.granted),
			s.CheckKeys(kv.WriteAccess, []byte(c.key), []byte(c.end)), kv.ErrPermissionDenied)
	}
}

// As in etcd, a granted permission replaces only the first permission with the same
// key, and only if the ranges are equal.
func TestGrantReplacesFirstPermission(t *testing.T) {
	tables := mustApply(t, New(), Change{Op: AddRole, Role: "r"})
	for _, c := range []struct {
		p    kv.Permission
		want string
	}{
		{permission(kv.ReadWriteAccess, "a", "b"), "[readwrite a..b]"},
		{permission(kv.ReadAccess, "a", "b"), "[read a..b]"},
		{permission(kv.ReadWriteAccess, "a", "c"), "[read a..b readwrite a..c]"},
		{permission(kv.ReadAccess, "a", "c"), "[read a..b readwrite a..c read a..c]"},
		{permission(kv.WriteAccess, "a", "b"), "[write a..b readwrite a..c read a..c]"},
	} {
		tables = mustApply(t, tables, Change{Op: GrantPermission, Role: "r", Permission: c.p})
		r, _ := tables.Role("r")
		var got []string
		for _, p := range r.Permissions {
			got = append(got, fmt.Sprintf("%v %s..%s", p.Access, p.Key, p.End))
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("permissions after grant of %v: got %v, want %s", c.p, got, c.want)
		}
	}
	tables = mustApply(t, tables, Change{Op: RevokePermission, Role: "r", Permission: permission(kv.WriteAccess, "a", "c")})
	r, _ := tables.Role("r")
	wantEqual(t, "permissions after revoke of a..c", r.Permissions, []kv.Permission{permission(kv.WriteAccess, "a", "b")})
}

func TestInvalidChanges(t *testing.T) {
	longName := strings.Repeat("n", kv.MaxAuthName+1)
	for what, c := range map[string]struct {
		change Change
		want   kv.Code
	}{
		"long user name":          {Change{Op: AddUser, Name: longName}, kv.CodeOf(kv.ErrAuthNameTooLong)},
		"long role name":          {Change{Op: AddRole, Role: longName}, kv.CodeOf(kv.ErrAuthNameTooLong)},
		"long granted role name":  {Change{Op: GrantRole, Name: "a", Role: longName}, kv.CodeOf(kv.ErrAuthNameTooLong)},
		"long hash":               {Change{Op: AddUser, Name: "a", Hash: strings.Repeat("h", maxHashBytes+1)}, kv.InvalidArgument},
		"op 0":                    {Change{}, kv.InvalidArgument},
		"op after the last":       {Change{Op: LastOp + 1}, kv.InvalidArgument},
		"unknown type of access":  {Change{Op: GrantPermission, Role: "r", Permission: permission(kv.ReadWriteAccess+1, "a", "")}, kv.InvalidArgument},
		"permission without keys": {Change{Op: GrantPermission, Role: "r", Permission: permission(kv.ReadAccess, "b", "a")}, kv.InvalidArgument},
	} {
		if _, err := New().With(&c.change); kv.CodeOf(err) != c.want {
			t.Errorf("%s: got error %v, want code %v", what, err, c.want)
		}
	}
}

func TestTablesDoNotShareMemoryWithCaller(t *testing.T) {
	p := permission(kv.ReadAccess, "key", "kez")
	tables := mustApply(t, New(), Change{Op: AddRole, Role: "r"}, Change{Op: GrantPermission, Role: "r", Permission: p})
	p.Key[0] = 'X'
	r, _ := tables.Role("r")
	r.Permissions[0].End[0] = 'X'
	r, _ = tables.Role("r")
	wantEqual(t, "permissions after the caller changed its slices", r.Permissions, []kv.Permission{permission(kv.ReadAccess, "key", "kez")})
}

func TestZeroSubjectMayDoEverything(t *testing.T) {
	var s Subject
	_, readTokens := s.CheckReadAccessTokens()
	for what, err := range map[string]error{
		"write keys": s.CheckKeys(kv.WriteAccess, []byte("a"), nil), "continue watch": s.CheckWatch(kv.ReadAccess, nil, nil),
		"manage auth": s.CheckRight(kv.ManageAuth), "read user": s.CheckReadUser("a"), "read role": s.CheckReadRole("r"), "read access tokens": readTokens,
	} {
		wantError(t, what, err, nil)
	}
	wantEqual(t, "restricted", s.Restricted(), false)
	wantEqual(t, "root", s.IsRoot(), true)
}

// A login is invalid after the password changed, or after the user was deleted and
// created again. etcd accepts such a login for calls that do not depend on keys.
func TestOldLoginIsInvalid(t *testing.T) {
	tables := newEnabled(t)
	login := tables.Revision()
	for what, changes := range map[string][]Change{
		"password changed":   {{Op: SetPassword, Name: "root", Hash: "h"}},
		"user created again": {{Op: Disable}, {Op: DeleteUser, Name: "root"}, {Op: AddUser, Name: "root"}, {Op: GrantRole, Name: "root", Role: "root"}, {Op: Enable}},
	} {
		s := mustApply(t, tables, changes...).Subject([]byte("root"), login)
		wantError(t, what+": manage cluster", s.CheckRight(kv.ManageCluster), kv.ErrInvalidAuthToken)
		wantError(t, what+": right of any user", s.CheckRight(kv.AnyUser), kv.ErrInvalidAuthToken)
		wantError(t, what+": continue watch", s.CheckWatch(kv.ReadAccess, []byte("a"), nil), kv.ErrInvalidAuthToken)
		wantEqual(t, what+": restricted", s.Restricted(), true)
	}
	s := mustApply(t, tables, Change{Op: AddRole, Role: "r"}).Subject([]byte("root"), login)
	wantError(t, "role added: manage cluster", s.CheckRight(kv.ManageCluster), nil)
}

func TestLoginTokensMatchModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		tokens, model, now := NewLoginTokens(), map[kv.TokenID]LoginToken{}, kv.Time(0)
		for range rapid.IntRange(1, 80).Draw(t, "steps") {
			id := kv.TokenID{byte(rapid.IntRange(0, 30).Draw(t, "id"))}
			old, encoded := tokens.Copy(), tokens.Append(nil)
			switch rapid.SampledFrom([]string{"put", "put", "delete", "advance time"}).Draw(t, "step") {
			case "put":
				user := rapid.SampledFrom([]string{"u", "v"}).Draw(t, "user")
				token := LoginToken{ID: id, User: user, Revision: 3, TTL: 9, Deadline: now + kv.Time(rapid.IntRange(1, 20).Draw(t, "ttl"))}
				tokens.Put(token, now)
				model[id] = token
			case "delete":
				tokens.Delete(id)
				delete(model, id)
			case "advance time":
				now += kv.Time(rapid.IntRange(0, 10).Draw(t, "duration"))
			}
			valid := 0
			for id, want := range model {
				got, ok := tokens.Find(id, now)
				if wantOK := now < want.Deadline; ok != wantOK {
					t.Fatalf("token %v is valid at %d: got %v, want %v", id, now, ok, wantOK)
				}
				if !ok {
					continue
				}
				valid++
				if *got != want {
					t.Fatalf("token %v: got %+v, want %+v", id, *got, want)
				}
			}
			checkTokenIndexes(t, tokens, valid)
			if got := old.Append(nil); !bytes.Equal(got, encoded) {
				t.Fatalf("a copy changed from %x to %x", encoded, got)
			}
		}
		_, decoded, err := Decode(encode(New(), tokens), false)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := decoded.Append(nil), tokens.Append(nil); !bytes.Equal(got, want) {
			t.Fatalf("encoding of the decoded tokens: got %x, want %x", got, want)
		}
	})
}

// checkTokenIndexes checks that all indexes contain the same number of tokens, and
// at least the valid ones.
func checkTokenIndexes(t *rapid.T, tokens *LoginTokens, valid int) {
	n := tokens.Len()
	if n < valid {
		t.Fatalf("%d tokens are stored, but %d are valid", n, valid)
	}
	perUser := 0
	for _, count := range tokens.countByUser {
		perUser += count
	}
	if tokens.byDeadline.Len() != n || tokens.byUser.Len() != n || perUser != n {
		t.Fatalf("number of tokens: byMark %d, byDeadline %d, byUser %d, countByUser %d; want equal numbers", n, tokens.byDeadline.Len(), tokens.byUser.Len(), perUser)
	}
}

func numberedTokenID(i int) kv.TokenID { return kv.TokenID{byte(i), byte(i >> 8), byte(i >> 16)} }

func TestLoginTokenLimits(t *testing.T) {
	need.Long(t)
	t.Parallel()
	tokens, next := NewLoginTokens(), 0
	put := func(user string, now, deadline kv.Time) int {
		next++
		tokens.Put(LoginToken{ID: numberedTokenID(next), User: user, Deadline: deadline}, now)
		return next
	}
	wantOnlyDeleted := func(when string, deleted int, others ...int) {
		t.Helper()
		for _, i := range append(others, deleted) {
			if exists := tokens.ByMark(numberedTokenID(i).Mark()) != nil; exists != (i != deleted) {
				t.Errorf("%s: token %d exists: got %v, want %v", when, i, exists, i != deleted)
			}
		}
	}
	other := put("few tokens", 0, 1)
	first, second := put("many tokens", 0, 2), put("many tokens", 0, 3)
	for range MaxLoginTokensPerUser - 2 {
		put("many tokens", 0, 100)
	}
	tokens.Put(*tokens.ByMark(numberedTokenID(second).Mark()), 0) // replaces a token, so the number does not change
	wantEqual(t, "number of tokens at the limit per user", tokens.Len(), MaxLoginTokensPerUser+1)
	put("many tokens", 0, 100)
	wantOnlyDeleted("above the limit per user", first, other, second)

	for user := 0; tokens.Len() < MaxLoginTokens; user++ {
		for range min(MaxLoginTokensPerUser-1, MaxLoginTokens-tokens.Len()) {
			put(fmt.Sprint("user ", user), 0, 200)
		}
	}
	last := put("new", 0, 300)
	wantOnlyDeleted("above the total limit", second, other, last)
	wantEqual(t, "number of tokens at the total limit", tokens.Len(), MaxLoginTokens)
	wantEqual(t, "tokens of the user with the most tokens", tokens.countByUser["many tokens"], MaxLoginTokensPerUser-1)

	_, decoded, err := Decode(encode(New(), tokens), false)
	if err != nil {
		t.Fatal(err)
	}
	wantEqual(t, "tokens per user after decoding", decoded.countByUser, tokens.countByUser)
	put("new", 150, 300)
	wantEqual(t, "number of tokens after Put deleted expired ones", tokens.Len(), MaxLoginTokens-maxExpiredPerPut+1)
}

func TestDecodeRejectsInvalidLoginTokens(t *testing.T) {
	t.Parallel()
	data := binary.AppendUvarint(New().Append(nil), MaxLoginTokens+1)
	for i := range MaxLoginTokens + 1 {
		id := make([]byte, 32)
		binary.BigEndian.PutUint64(id, uint64(i+1))
		data = append(data, append(id, 1, 'u', 1, 1, 1)...)
	}
	_, _, err := Decode(data, false)
	wantError(t, "too many tokens", err, errTooManyTokens)

	data = append(New().Append(nil), 2)
	for i := range byte(2) {
		id := kv.TokenID{9, 31: i}
		data = append(append(data, id[:]...), 1, 'u', 1, 1, 1)
	}
	_, _, err = Decode(data, false)
	wantError(t, "two tokens with the same mark", err, errInvalidTables)
}

func FuzzDecode(f *testing.F) {
	tables := mustApply(f, newEnabled(f), Change{Op: AddRole, Role: "r"}, Change{Op: GrantPermission, Role: "r", Permission: permission(kv.WriteAccess, "a", "b")},
		Change{Op: GrantRole, Name: "root", Role: "r"}, Change{Op: SetPassword, Name: "root", Hash: "h"})
	tokens := NewLoginTokens()
	tokens.Put(LoginToken{ID: kv.TokenID{1}, User: "root", Revision: 6, TTL: 5, Deadline: 7}, 0)
	f.Add(encode(tables, tokens))
	f.Add(encode(New(), nil))
	f.Add(encode(mustCreateToken(f, tables, kv.AccessToken{ID: kv.TokenID{2}, Name: "app", Roles: []string{"r", kv.BackupRole}, Expires: 9,
		Permissions: []kv.Permission{permission(kv.ReadAccess, "k", "l")}}), nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _, _ = Decode(data, true)
		tables, tokens, err := Decode(data, false)
		if err != nil {
			return
		}
		first := encode(tables, tokens)
		tables, tokens, err = Decode(first, false)
		if err != nil {
			t.Fatalf("decode %x: %v", first, err)
		}
		if second := encode(tables, tokens); !bytes.Equal(second, first) {
			t.Fatalf("encoding changed from %x to %x", first, second)
		}
	})
}

// manyUsers returns tables with 100 roles of five ranges each, and users with five
// roles each.
func manyUsers(t testing.TB, users int) *Tables {
	tables := newEnabled(t)
	for r := range 100 {
		role := fmt.Sprintf("role-%d", r)
		tables = mustApply(t, tables, Change{Op: AddRole, Role: role})
		for p := range 5 {
			tables = mustApply(t, tables, Change{Op: GrantPermission, Role: role,
				Permission: permission(kv.ReadWriteAccess, fmt.Sprintf("/registry/%03d/%d/", r, p), fmt.Sprintf("/registry/%03d/%d0", r, p))})
		}
	}
	for u := range users {
		name := fmt.Sprintf("user-%d", u)
		tables = mustApply(t, tables, Change{Op: AddUser, Name: name})
		for r := range 5 {
			tables = mustApply(t, tables, Change{Op: GrantRole, Name: name, Role: fmt.Sprintf("role-%d", (u*7+r*13)%100)})
		}
	}
	return tables
}

// BenchmarkCheckKeys measures the check that every request needs. It must take less
// than a microsecond and allocate nothing.
func BenchmarkCheckKeys(b *testing.B) {
	for _, users := range []int{10, 1000} {
		b.Run(fmt.Sprintf("users=%d", users), func(b *testing.B) {
			tables := manyUsers(b, users)
			name, key := []byte("user-7"), []byte("/registry/049/3/default/some-config-map")
			b.ReportAllocs()
			for b.Loop() {
				s := tables.Subject(name, tables.Revision())
				if err := s.CheckKeys(kv.WriteAccess, key, nil); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestCheckKeysDoesNotAllocate(t *testing.T) {
	tables := manyUsers(t, 10)
	name, key := []byte("user-7"), []byte("/registry/049/3/default/some-config-map")
	if n := testing.AllocsPerRun(100, func() {
		s := tables.Subject(name, tables.Revision())
		if err := s.CheckKeys(kv.WriteAccess, key, nil); err != nil {
			t.Error(err)
		}
	}); n != 0 {
		t.Errorf("allocations per check: got %v, want 0", n)
	}
}

// BenchmarkChangeRole changes a role that a twentieth of 1,000 users have.
func BenchmarkChangeRole(b *testing.B) {
	tables := manyUsers(b, 1000)
	for b.Loop() {
		tables = mustApply(b, tables, Change{Op: GrantPermission, Role: "role-1", Permission: permission(kv.ReadAccess, "a", "b")})
	}
}

// Decoded users with equal roles share their grants. The role "a\x00b" must not be
// confused with the two roles "a" and "b".
func TestRoleNamesWithZeroBytes(t *testing.T) {
	tables := mustApply(t, newEnabled(t), Change{Op: AddUser, Name: "two roles"}, Change{Op: AddUser, Name: "one role"})
	for _, name := range []string{"a", "b", "a\x00b"} {
		tables = mustApply(t, tables, Change{Op: AddRole, Role: name})
	}
	tables = mustApply(t, tables, Change{Op: GrantPermission, Role: "a", Permission: permission(kv.ReadAccess, "k", "")},
		Change{Op: GrantRole, Name: "two roles", Role: "a"}, Change{Op: GrantRole, Name: "two roles", Role: "b"},
		Change{Op: GrantRole, Name: "one role", Role: "a\x00b"})
	decoded, _, err := Decode(encode(tables, nil), false)
	if err != nil {
		t.Fatal(err)
	}
	for _, tables := range []*Tables{tables, decoded} {
		for name, want := range map[string]error{"two roles": nil, "one role": kv.ErrPermissionDenied} {
			s := tables.Subject([]byte(name), tables.Revision())
			wantError(t, "read of k by the user with "+name, s.CheckKeys(kv.ReadAccess, []byte("k"), nil), want)
		}
	}
}
