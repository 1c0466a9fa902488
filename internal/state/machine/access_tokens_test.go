package machine

import (
	"bytes"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

func accessTokenID(n byte) kv.TokenID { return kv.TokenID{8, n} }

// mustCreateAccessToken adds an access token and returns its caller.
func (m *testMachine) mustCreateAccessToken(n kv.NewAccessToken) *kv.Caller {
	m.Helper()
	m.mustApply(EncodeCreateAccessToken(nil, &n))
	c, _, ok := m.TokenCaller(n.ID, 0)
	if !ok {
		m.Fatal("the new access token is not valid")
	}
	return &c
}

const appTokenTTL = 500 // milliseconds

// createAppToken adds an access token with the same role as the user u.
func (m *testMachine) createAppToken() *kv.Caller {
	m.Helper()
	return m.mustCreateAccessToken(kv.NewAccessToken{ID: accessTokenID(1), Name: "app", TTL: appTokenTTL * time.Millisecond, Roles: []string{"r"}})
}

// accessTokenCases contains events after the lookup of an access token. want is the error of a
// later access to a key for which the token had permissions, and of a watch.
var accessTokenCases = map[string]struct {
	event func(*testMachine, *kv.Caller)
	want  error
}{
	"no event":             {func(*testMachine, *kv.Caller) {}, nil},
	"unrelated user added": {func(m *testMachine, _ *kv.Caller) { m.mustChangeAuth(auth.Change{Op: auth.AddUser, Name: "x"}) }, nil},
	"role deleted":         {func(m *testMachine, _ *kv.Caller) { m.mustChangeAuth(auth.Change{Op: auth.DeleteRole, Role: "r"}) }, kv.ErrPermissionDenied},
	"token suspended":      {func(m *testMachine, _ *kv.Caller) { m.atLevel3().mustApply(encodeSuspension(1, true)) }, kv.ErrTokenSuspended},
	"token revoked":        {func(m *testMachine, _ *kv.Caller) { m.mustApply(EncodeRevokeAccessToken(nil, accessTokenID(1))) }, kv.ErrInvalidAuthToken},
	"token expired":        {func(m *testMachine, _ *kv.Caller) { m.time += appTokenTTL; m.mustApply(encodeOps(putOf("a"))) }, kv.ErrInvalidAuthToken},
	"token expires soon":   {func(m *testMachine, _ *kv.Caller) { m.time += appTokenTTL - 10; m.mustApply(encodeOps(putOf("a"))) }, nil},
	"name of a user":       {func(_ *testMachine, c *kv.Caller) { c.User = "root" }, kv.ErrInvalidAuthToken},
	"unknown mark":         {func(_ *testMachine, c *kv.Caller) { c.Token++ }, kv.ErrInvalidAuthToken},
	"mark NoTokenMark":     {func(_ *testMachine, c *kv.Caller) { c.Token = kv.NoTokenMark }, kv.ErrInvalidAuthToken},
	"authentication disabled": {func(m *testMachine, _ *kv.Caller) {
		m.mustChangeAuth(auth.Change{Op: auth.Disable})
	}, nil},
	"authentication disabled and enabled": {func(m *testMachine, _ *kv.Caller) {
		m.mustChangeAuth(auth.Change{Op: auth.Disable}, auth.Change{Op: auth.Enable})
	}, nil},
	"restart": {func(m *testMachine, _ *kv.Caller) { m.restart() }, nil},
	"replaced by a token with the same name": {func(m *testMachine, _ *kv.Caller) {
		m.mustApply(EncodeRevokeAccessToken(nil, accessTokenID(1)))
		m.mustCreateAccessToken(kv.NewAccessToken{ID: accessTokenID(2), Name: "app", Roles: []string{"r"}})
	}, kv.ErrInvalidAuthToken},
}

// The permissions of a caller with an access token are those at the time of the access.
func TestAccessTokenIsCheckedAtAccess(t *testing.T) {
	for name, c := range accessTokenCases {
		t.Run(name, func(t *testing.T) {
			m := newAuthMachine(t)
			revision := m.AuthTables().Revision()
			caller := m.createAppToken()
			wantEqual(t, "auth revision after a new access token", m.AuthTables().Revision(), revision)
			c.event(m, caller)
			checkAccessTokenRights(t, m, caller, c.want)
			view := m.ViewAs(caller)
			defer view.Close()
			wantError(t, "watch", view.AuthorizeWatch(&kv.WatchRequest{Key: []byte("c")}), c.want)
		})
	}
}

// checkAccessTokenRights accesses a key for which the token app has permissions, and makes calls
// that need other rights. want is the expected error for the key.
func checkAccessTokenRights(t *testing.T, m *testMachine, caller *kv.Caller, want error) {
	t.Helper()
	apply := func(command []byte) any { return m.apply(AppendCaller(command, 0, caller)) }
	wantError(t, "put", apply(encodeOps(putOf("c"))), want)
	view := m.ViewAs(caller)
	defer view.Close()
	_, err := view.Range(&kv.Range{Key: []byte("c")})
	wantError(t, "range", err, want)
	if !m.AuthTables().Enabled() {
		return
	}
	wantOther := error(kv.ErrPermissionDenied)
	if want == kv.ErrInvalidAuthToken || want == kv.ErrTokenSuspended {
		wantOther = want
	}
	wantError(t, "put without permission", apply(encodeOps(putOf("a"))), wantOther)
	wantError(t, "compact", apply(EncodeCompact(nil, 1)), wantOther)
	wantError(t, "revoke access token", apply(EncodeRevokeAccessToken(nil, accessTokenID(9))), wantOther)
}

// The first entry at or after the expiry time removes the token, whatever the entry contains.
func TestAccessTokenExpiry(t *testing.T) {
	m := newAuthMachine(t)
	caller := m.createAppToken()
	deadline, hash := m.time+appTokenTTL, m.hash()
	changed := m.AuthChanged()
	exists := func() bool {
		_, _, ok := m.TokenCaller(accessTokenID(1), 0)
		return ok
	}
	m.time = deadline - 1
	m.mustApply(EncodeExpire(nil, 1, nil, nil))
	wantEqual(t, "token exists before its deadline", exists(), true)
	wantEqual(t, "change notification before the deadline", isClosed(changed), false)
	wantEqual(t, "next deadline", m.NextDeadline(), kv.Time(deadline))
	command, _ := m.Expiry(1, kv.Time(deadline-1), 10)
	wantEqual(t, "expire command before the deadline", command, nil)
	command, _ = m.Expiry(1, kv.Time(deadline), 10)
	if command == nil {
		t.Fatal("got no expire command at the deadline")
	}

	m.time = deadline
	m.mustApply(command)
	wantEqual(t, "token exists at its deadline", exists(), false)
	wantEqual(t, "change notification at the deadline", isClosed(changed), true)
	command, _ = m.Expiry(1, kv.Time(deadline), 10)
	wantEqual(t, "second expire command", command, nil)
	wantEqual(t, "next deadline after the expiry", m.NextDeadline(), math.MaxInt64)
	if m.hash() == hash {
		t.Error("the expiry did not change the running hash")
	}
	checkAccessTokenRights(t, m, caller, kv.ErrInvalidAuthToken)

	m.setAlarm(kv.Alarm{Member: 1, Type: kv.AlarmCorrupt}, true)
	m.mustCreateAccessToken(kv.NewAccessToken{ID: accessTokenID(2), TTL: time.Millisecond})
	wantEqual(t, "next deadline with a CORRUPT alarm", m.NextDeadline(), kv.Time(m.time+1))
}

func TestTimeCommandForAccessTokens(t *testing.T) {
	const hour, year = 3_600_000, 365 * 24 * 3_600_000 // milliseconds
	for _, c := range []struct {
		remaining, idle int64 // lifetime of the token, and time since the last entry
		want            bool
	}{
		{year, 1, false}, {year, 1000, false}, {year, hour - 1, false}, {year, hour, true}, {year, 30 * hour, true},
		{64 * hour, hour, true}, {64 * hour, hour - 1, false}, {32 * hour, hour / 2, true}, {32 * hour, hour/2 - 1, false},
		{64_000, 999, false}, {64_000, 1000, true}, {1000, 16, true}, {1000, 15, true}, {1000, 14, false},
	} {
		m := newAuthMachine(t)
		m.mustCreateAccessToken(kv.NewAccessToken{ID: accessTokenID(1), TTL: time.Duration(c.remaining) * time.Millisecond})
		if got := m.TimeCommand(1, kv.Time(m.time+c.idle)) != nil; got != c.want {
			t.Errorf("time command is needed %d ms after the last entry, for a token that expires in %d ms: got %v, want %v", c.idle, c.remaining, got, c.want)
		}
	}
	m := newAuthMachine(t)
	m.mustCreateAccessToken(kv.NewAccessToken{ID: accessTokenID(1)})
	wantEqual(t, "time command for a token that does not expire", m.TimeCommand(1, math.MaxInt64), nil)
}

// A caller with the right ManageAuth cannot gain root rights or change callers that have them.
func TestAuthManagerCannotBecomeRoot(t *testing.T) {
	m := newAuthMachine(t)
	m.mustCreateAccessToken(kv.NewAccessToken{ID: accessTokenID(1), Name: "boss", Roles: []string{"root"}})
	manager := m.mustCreateAccessToken(kv.NewAccessToken{ID: accessTokenID(2), Name: "manager", Roles: []string{kv.AuthAdminRole}})
	create := func(n byte, roles ...string) []byte {
		return EncodeCreateAccessToken(nil, &kv.NewAccessToken{ID: accessTokenID(n), Roles: roles})
	}
	change := func(c auth.Change) []byte { return EncodeAuth(nil, &c) }
	rootLogin := m.access.tokens.ByMark(m.mustLogIn("root").Token).ID
	allowed, denied := error(nil), error(kv.ErrPermissionDenied)
	for _, c := range []struct {
		what    string
		command []byte
		want    error
	}{
		{"create root token", create(3, "root"), denied},
		{"create token with several roles, one of them root", create(3, "r", "root", "r"), denied},
		{"create token", create(3, "r", kv.ClusterRole), allowed},
		{"create another manager", create(4, kv.AuthAdminRole), allowed},
		{"revoke root token", EncodeRevokeAccessToken(nil, accessTokenID(1)), denied},
		{"revoke manager token", EncodeRevokeAccessToken(nil, accessTokenID(4)), allowed},
		{"revoke missing token", EncodeRevokeAccessToken(nil, accessTokenID(4)), kv.ErrTokenNotFound},
		{"bootstrap", EncodeBootstrapAuth(nil, accessTokenID(5)), denied},
		{"ensure new root token", EncodeEnsureRootToken(nil, accessTokenID(5)), denied},
		{"ensure own token is root", EncodeEnsureRootToken(nil, accessTokenID(2)), denied},
		{"revoke root's login token", EncodeRevokeLoginToken(nil, rootLogin), denied},
		{"disable authentication", change(auth.Change{Op: auth.Disable}), denied},
		{"grant role root", change(auth.Change{Op: auth.GrantRole, Name: "u", Role: "root"}), denied},
		{"set root's password", change(auth.Change{Op: auth.SetPassword, Name: "root", Hash: "x"}), denied},
		{"add user", change(auth.Change{Op: auth.AddUser, Name: "v"}), allowed},
		{"grant role", change(auth.Change{Op: auth.GrantRole, Name: "v", Role: "r"}), allowed},
		{"put", encodeOps(putOf("c")), denied},
		{"compact", EncodeCompact(nil, 1), denied},
	} {
		before := m.hash()
		wantError(t, c.what, m.apply(AppendCaller(c.command, 0, manager)), c.want)
		if m.hash() == before {
			t.Errorf("%s: the running hash did not change", c.what)
		}
	}
	_, _, loginValid := m.TokenCaller(rootLogin, 0)
	wantEqual(t, "root's login token is valid", loginValid, true)
	wantEqual(t, "root token is root", m.AuthTables().AccessTokenIsRoot(accessTokenID(1)), true)
	wantEqual(t, "manager token is root", m.AuthTables().AccessTokenIsRoot(accessTokenID(2)), false)
}

func TestBootstrapAuth(t *testing.T) {
	m := newTestMachine(t)
	m.mustApply(EncodeBootstrapAuth(nil, accessTokenID(1)))
	wantError(t, "second bootstrap", m.apply(EncodeBootstrapAuth(nil, accessTokenID(2))), kv.ErrAuthSetUp)
	m.restart()
	c, _, ok := m.TokenCaller(accessTokenID(1), 0)
	wantEqual(t, "root token is valid", ok, true)
	wantEqual(t, "name of the root token", c.User, "token:root")
	wantEqual(t, "authentication is enabled", m.AuthTables().Enabled(), true)
	s := m.Subject(&c)
	wantEqual(t, "root token is root", s.IsRoot(), true)
	wantError(t, "put with the root token", m.apply(AppendCaller(encodeOps(putOf("a")), 0, &c)), nil)
	wantError(t, "put by an anonymous caller", m.apply(m.asUser("", encodeOps(putOf("a")))), kv.ErrUserEmpty)
	wantError(t, "revoke the only root token", m.apply(EncodeRevokeAccessToken(nil, accessTokenID(1))), kv.ErrLastRoot)

	m.mustApply(EncodeEnsureRootToken(nil, accessTokenID(2)))
	m.mustApply(EncodeEnsureRootToken(nil, accessTokenID(2)))
	wantEqual(t, "number of access tokens", len(m.AuthTables().AccessTokens()), 2)
	m.mustApply(EncodeRevokeAccessToken(nil, accessTokenID(1)))

	m.restart()
	m.Bootstrap(99, []kv.Member{{ID: 5}})
	_, _, ok = m.TokenCaller(accessTokenID(2), 0)
	wantEqual(t, "root token is valid in a new cluster from a backup", ok, true)
}

func TestAccessTokenCommandsAreHashed(t *testing.T) {
	create := func(n kv.NewAccessToken) []byte { return EncodeCreateAccessToken(nil, &n) }
	newMachine := func() *testMachine {
		m := newAuthMachine(t)
		m.mustCreateAccessToken(kv.NewAccessToken{ID: accessTokenID(7)})
		return m
	}
	wantDistinctHashes(t, newMachine, map[string][]byte{
		"token 1":               create(kv.NewAccessToken{ID: accessTokenID(1)}),
		"token 2":               create(kv.NewAccessToken{ID: accessTokenID(2)}),
		"with name":             create(kv.NewAccessToken{ID: accessTokenID(1), Name: "x"}),
		"with TTL":              create(kv.NewAccessToken{ID: accessTokenID(1), TTL: time.Hour}),
		"with role":             create(kv.NewAccessToken{ID: accessTokenID(1), Roles: []string{"r"}}),
		"with read permission":  create(kv.NewAccessToken{ID: accessTokenID(1), Permissions: []kv.Permission{{Key: []byte("a")}}}),
		"with write permission": create(kv.NewAccessToken{ID: accessTokenID(1), Permissions: []kv.Permission{{Key: []byte("a"), Access: 1}}}),
		"rejected":              create(kv.NewAccessToken{ID: accessTokenID(1), Roles: []string{"unknown"}}),
		"revoke":                EncodeRevokeAccessToken(nil, accessTokenID(7)),
		"ensure root token":     EncodeEnsureRootToken(nil, accessTokenID(1)),
		"bootstrap":             EncodeBootstrapAuth(nil, accessTokenID(1)),
	})
}

func TestInvalidAccessTokenCommandPanics(t *testing.T) {
	revoke := EncodeRevokeAccessToken(nil, accessTokenID(1))
	for what, command := range map[string][]byte{
		"op 0": appendAccessToken(nil, 0, accessTokenID(1)), "op 5": appendAccessToken(nil, 5, accessTokenID(1)),
		"trailing byte": append(bytes.Clone(revoke), 0), "truncated ID": revoke[:20],
	} {
		wantCommandError(t, what, func() { newTestMachine(t).apply(command) })
	}
	valid := EncodeCreateAccessToken(nil, &kv.NewAccessToken{ID: accessTokenID(1), Name: "n", Roles: []string{"root"}, Permissions: []kv.Permission{{Key: []byte("k"), End: []byte("l")}}})
	for n := 2; n < len(valid); n++ {
		wantCommandError(t, fmt.Sprintf("first %d of %d bytes", n, len(valid)), func() { newTestMachine(t).apply(valid[:n:n]) })
	}
	m := newTestMachine(t)
	m.mustApply(valid)
	m.mustApply(EncodeCreateAccessToken(nil, &kv.NewAccessToken{ID: accessTokenID(2), TTL: kv.MaxTTL}))
	tooLong := kv.NewAccessToken{ID: accessTokenID(3), TTL: kv.MaxTTL + time.Millisecond}
	wantError(t, "TTL above the limit", m.apply(EncodeCreateAccessToken(nil, &tooLong)), kv.ErrTTLTooLarge)
}

// Snapshots below level 3 omit the creator, so a restarted member would differ from the others.
func TestTokenHasCreatorFromLevel3(t *testing.T) {
	for _, level := range []uint32{HistoryLevel, Level3} {
		m := newAuthMachine(t).atLevel(level)
		m.mustApply(m.asUser("root", EncodeCreateAccessToken(nil, &kv.NewAccessToken{ID: accessTokenID(1), Roles: []string{"r"}})))
		token, _ := m.AuthTables().AccessToken(accessTokenID(1))
		wantEqual(t, fmt.Sprint("the token has a creator at level ", level), token.Creator != "", level == Level3)
	}
}
