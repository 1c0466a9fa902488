package machine

import (
	"errors"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

const loginTTL = 100 // milliseconds

// mustLogIn adds a login token and returns its caller.
func (m *testMachine) mustLogIn(user string) *kv.Caller {
	m.Helper()
	id := kv.TokenID{byte(m.index), byte(m.index >> 8), 1}
	m.mustApply(EncodeAddLoginToken(nil, &kv.LoginToken{ID: id, Caller: *m.callerOf(user), TTL: loginTTL * time.Millisecond}))
	c, _, ok := m.TokenCaller(id, 0)
	if !ok {
		m.Fatal("the new login token is not valid")
	}
	return &c
}

func TestLoginTokenLifetime(t *testing.T) {
	m := newAuthMachine(t)
	token := kv.LoginToken{ID: kv.TokenID{1}, Caller: *m.callerOf("u"), TTL: loginTTL * time.Millisecond}
	caller := token.Caller
	caller.Token = token.ID.Mark()
	type lookup struct {
		Caller    kv.Caller
		Renew, OK bool
	}
	valid, renew := lookup{caller, false, true}, lookup{caller, true, true}
	wantLookup := func(when string, want lookup) {
		t.Helper()
		m.index++
		m.Apply(m.position(), nil, nil)
		c, renew, ok := m.TokenCaller(token.ID, 0)
		if !ok {
			c, renew = kv.Caller{}, false
		}
		wantEqual(t, when, lookup{c, renew, ok}, want)
	}
	m.mustApply(EncodeAddLoginToken(nil, &token))
	m.restart()
	wantLookup("after a restart", valid)
	m.time = 60
	wantLookup("less than half of the TTL remains", renew)
	m.mustApply(EncodeRenewLoginToken(nil, token.ID))
	wantLookup("after a renewal", valid)
	m.time = 159
	wantLookup("before the deadline", renew)
	m.time = 160
	wantLookup("at the deadline", lookup{})
	wantError(t, "renewal of an expired token", m.apply(EncodeRenewLoginToken(nil, token.ID)), kv.ErrInvalidAuthToken)

	m.mustApply(EncodeAddLoginToken(nil, &token))
	wantLookup("added again", valid)
	m.restart()
	m.Bootstrap(99, []kv.Member{{ID: 5}})
	m.index = 1
	wantLookup("in a new cluster from a backup", lookup{})
	wantEqual(t, "authentication is enabled in the new cluster", m.AuthTables().Enabled(), true)
	wantEqual(t, "auth revision in the new cluster", m.AuthTables().Revision(), token.Caller.AuthRevision)
}

func TestLoginHasWallDeadlineFromLevel4(t *testing.T) {
	for name, c := range map[string]struct {
		level      uint32
		wall, want int64
	}{
		"level 3":      {Level3, testWall, 0},
		"level 4":      {Level4, testWall, testWall + loginTTL},
		"unknown time": {Level4, 0, 0},
	} {
		m := newAuthMachine(t).atLevel(c.level)
		m.applyAt(c.wall)
		wantEqual(t, name, m.LoginToken(m.mustLogIn("u").Token).WallDeadline, c.want)
	}
}

func TestTimeCommand(t *testing.T) {
	m := newAuthMachine(t)
	check := func(when string, want bool) {
		t.Helper()
		if command := m.TimeCommand(1, kv.Time(m.time)); command != nil {
			t.Errorf("%s: got a time command although the last entry is recent", when)
		}
		command := m.TimeCommand(1, kv.Time(m.time+1))
		if (command != nil) != want {
			t.Fatalf("%s: time command is needed: got %v, want %v", when, command != nil, want)
		}
		if want {
			m.time++
			m.mustApply(command)
			wantEqual(t, when+": cluster time after the command", m.Status().Time, kv.Time(m.time))
		}
	}
	m.mustApply(encodeOps(putOf("a")))
	check("nothing expires", false)
	c := m.mustLogIn("u")
	check("login token", true)
	m.restart()
	check("login token after a restart", true)
	m.time += loginTTL
	m.mustApply(encodeOps(putOf("a")))
	check("expired login token", false)
	if m.access.tokens.ByMark(c.Token) == nil {
		t.Error("the expired login token was deleted, so the previous check tested nothing")
	}
	m.mustApply(EncodeGrant(nil, 7, time.Minute))
	check("lease", true)
	m.mustApply(EncodeRevoke(nil, 7))
	check("revoked lease", false)
	m.mustApply(encodeOps(kv.Op{Kind: kv.OpPut, Key: []byte("a"), TTL: time.Minute}))
	check("key with a TTL", true)
}

// loginTokenCases contains events after the lookup of a login token of u. want is the error of a
// later access to a key for which u had permissions. wantWatch is the error of a watch that
// started before the event.
var loginTokenCases = map[string]struct {
	event           func(*testMachine, *kv.Caller)
	want, wantWatch error
}{
	"no event":             {func(*testMachine, *kv.Caller) {}, nil, nil},
	"unrelated role added": {func(m *testMachine, _ *kv.Caller) { m.mustChangeAuth(auth.Change{Op: auth.AddRole, Role: "x"}) }, nil, nil},
	"role revoked": {func(m *testMachine, _ *kv.Caller) {
		m.mustChangeAuth(auth.Change{Op: auth.RevokeRole, Name: "u", Role: "r"})
	}, kv.ErrPermissionDenied, kv.ErrPermissionDenied},
	"token revoked": {func(m *testMachine, c *kv.Caller) {
		m.mustApply(EncodeRevokeLoginToken(nil, m.access.tokens.ByMark(c.Token).ID))
	}, kv.ErrInvalidAuthToken, nil},
	"token expired":      {func(m *testMachine, _ *kv.Caller) { m.time += loginTTL }, kv.ErrInvalidAuthToken, nil},
	"token expires soon": {func(m *testMachine, _ *kv.Caller) { m.time += loginTTL - 1 }, nil, nil},
	"password changed": {func(m *testMachine, _ *kv.Caller) {
		m.mustChangeAuth(auth.Change{Op: auth.SetPassword, Name: "u", Hash: "x"})
	}, kv.ErrInvalidAuthToken, kv.ErrInvalidAuthToken},
	"user deleted":            {func(m *testMachine, _ *kv.Caller) { m.mustChangeAuth(auth.Change{Op: auth.DeleteUser, Name: "u"}) }, kv.ErrInvalidAuthToken, kv.ErrPermissionDenied},
	"authentication disabled": {func(m *testMachine, _ *kv.Caller) { m.mustChangeAuth(auth.Change{Op: auth.Disable}) }, nil, nil},
	"restart":                 {func(m *testMachine, _ *kv.Caller) { m.restart() }, nil, nil},
	"user deleted and created": {func(m *testMachine, _ *kv.Caller) {
		m.mustChangeAuth(auth.Change{Op: auth.DeleteUser, Name: "u"}, auth.Change{Op: auth.AddUser, Name: "u"}, auth.Change{Op: auth.GrantRole, Name: "u", Role: "r"})
	}, kv.ErrInvalidAuthToken, kv.ErrInvalidAuthToken},
}

// The permissions of a caller with a login token are those at the time of the access, not those
// at the time of the lookup.
func TestLoginTokenIsCheckedAtAccess(t *testing.T) {
	for name, c := range loginTokenCases {
		t.Run(name, func(t *testing.T) {
			m := newAuthMachine(t)
			caller := m.mustLogIn("u")
			c.event(m, caller)
			checkLoginTokenRights(t, m, caller, c.want)
			view := m.ViewAs(caller)
			defer view.Close()
			wantError(t, "watch", view.AuthorizeWatch(&kv.WatchRequest{Key: []byte("c")}), c.wantWatch)
		})
	}
	for name, forge := range map[string]func(*testMachine, *kv.Caller){
		"token of another user": func(_ *testMachine, c *kv.Caller) { c.User = "root" },
		"unknown token":         func(_ *testMachine, c *kv.Caller) { c.Token++ },
		"token from before authentication was disabled": func(m *testMachine, _ *kv.Caller) {
			m.mustChangeAuth(auth.Change{Op: auth.Disable}, auth.Change{Op: auth.Enable})
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := newAuthMachine(t)
			caller := m.mustLogIn("u")
			forge(m, caller)
			checkLoginTokenRights(t, m, caller, kv.ErrInvalidAuthToken)
		})
	}
}

// checkLoginTokenRights accesses keys for which u has permissions. want is the expected error.
func checkLoginTokenRights(t *testing.T, m *testMachine, caller *kv.Caller, want error) {
	t.Helper()
	wantWithoutKeys := want // for accesses that do not depend on keys
	if errors.Is(want, kv.ErrPermissionDenied) {
		wantWithoutKeys = nil
	}
	apply := func(command []byte) any { return m.apply(AppendCaller(command, 0, caller)) }
	wantError(t, "put", apply(encodeOps(putOf("c"))), want)
	wantError(t, "transaction", apply(encodeOps(putOf("c"), rangeOf("d", ""))), want)
	wantError(t, "grant", apply(EncodeGrant(nil, 7, time.Minute)), wantWithoutKeys)
	view := m.ViewAs(caller)
	defer view.Close()
	_, err := view.Range(&kv.Range{Key: []byte("c")})
	wantError(t, "range", err, want)
	_, err = view.Leases()
	wantError(t, "list of leases", err, wantWithoutKeys)
	s := m.Subject(caller)
	wantError(t, "right of any user", s.CheckRight(kv.AnyUser), wantWithoutKeys)
	wantError(t, "read of the own user", s.CheckReadUser(caller.User), wantWithoutKeys)
}
