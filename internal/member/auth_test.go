package member

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/need"
)

// withUser returns a context for calls of a user who has just logged in.
func withUser(t testing.TB, n *Node, user string) context.Context {
	return kv.WithCaller(t.Context(), kv.Caller{User: user, AuthRevision: n.Auth().Revision})
}

// enableAuth adds three users and turns authentication on: root, who has no password, alice, who
// may read and write the keys a to c, and bob, who may read the key b.
func enableAuth(t testing.TB, n *Node) {
	t.Helper()
	enableAuthWith(t, n, kv.NewUser{Name: "root", NoPassword: true}) // Hashing a password takes longer than most tests.
}

func enableAuthWith(t testing.TB, n *Node, root kv.NewUser) {
	t.Helper()
	ctx := t.Context()
	do := func(_ kv.Header, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	do(n.AddUser(ctx, root))
	do(n.GrantRole(ctx, "root", "root"))
	for user, p := range map[string]kv.Permission{
		"alice": {Access: kv.ReadWriteAccess, Key: []byte("a"), End: []byte("c")},
		"bob":   {Access: kv.ReadAccess, Key: []byte("b")},
	} {
		do(n.AddUser(ctx, kv.NewUser{Name: user, NoPassword: true}))
		do(n.AddRole(ctx, user))
		do(n.GrantRole(ctx, user, user))
		do(n.GrantPermission(ctx, user, p))
	}
	do(n.EnableAuth(ctx))
}

// checkErr checks that err wraps want, or that both are nil.
func checkErr(t testing.TB, call string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) || (err == nil) != (want == nil) {
		t.Errorf("%s: error %v, want %v", call, err, want)
	}
}

// TestAllCallsCheckPermissions checks on all members that each call is rejected if the caller is
// not authenticated or lacks the permission.
func TestAllCallsCheckPermissions(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		nodes := openCluster(t, 3)
		enableAuth(t, nodes[0])
		for _, n := range nodes {
			if err := n.Ready(t.Context()); err != nil {
				t.Fatal(err)
			}
			anonymous := kv.WithCaller(t.Context(), kv.Caller{})
			for name, call := range storeCalls(n) {
				checkErr(t, name+" without a user", call(anonymous), kv.ErrUserEmpty)
				checkErr(t, name+" as root", call(withUser(t, n, "root")), nil)
			}
			for name, call := range adminCalls(n) {
				checkErr(t, name+" without a user", call(anonymous), kv.ErrUserEmpty)
				checkErr(t, name+" as alice", call(withUser(t, n, "alice")), kv.ErrPermissionDenied)
				checkErr(t, name+" as an unknown user", call(withUser(t, n, "mallory")), kv.ErrUserNotFound)
			}
		}
	})
}

// storeCalls returns calls that need no administration rights. They succeed for root.
func storeCalls(n *Node) map[string]func(context.Context) error {
	return map[string]func(context.Context) error{
		"range": func(ctx context.Context) error {
			_, err := n.Range(ctx, kv.Range{Key: []byte("x")})
			return err
		},
		"eventual range": func(ctx context.Context) error {
			_, err := n.Range(ctx, kv.Range{Key: []byte("x"), Level: kv.Eventual})
			return err
		},
		"get": func(ctx context.Context) error {
			if _, err := n.Get(ctx, "nothing", kv.Strong); !errors.Is(err, kv.ErrKeyNotFound) {
				return err
			}
			return nil
		},
		"put": func(ctx context.Context) error {
			_, err := n.Put(ctx, "x", "y")
			return err
		},
		"large put": func(ctx context.Context) error {
			_, err := n.Put(ctx, "x", strings.Repeat("y", 1<<20+1))
			return err
		},
		"read-only transaction": func(ctx context.Context) error {
			_, err := n.Txn(ctx, kv.Txn{Compare: []kv.Compare{{Key: []byte("x")}}})
			return err
		},
		"watch": func(ctx context.Context) error {
			for _, err := range n.Watch(ctx, kv.WatchRequest{Key: []byte("x")}) {
				return err
			}
			return nil
		},
		"grant and revoke": func(ctx context.Context) error {
			l, err := n.Grant(ctx, kv.Grant{TTL: time.Minute})
			if err != nil {
				return err
			}
			if _, err := n.KeepAlive(ctx, l.ID); err != nil {
				return err
			}
			if _, err := n.TimeToLive(ctx, l.ID, true); err != nil {
				return err
			}
			_, err = n.Revoke(ctx, l.ID)
			return err
		},
		"leases": func(ctx context.Context) error {
			_, err := n.Leases(ctx)
			return err
		},
		"members": func(ctx context.Context) error {
			_, err := n.Members(ctx)
			return err
		},
		"settings": func(ctx context.Context) error { return n.SetSettings(ctx, n.Settings()) },
		"users": func(ctx context.Context) error {
			_, _, err := n.Users(ctx)
			return err
		},
	}
}

// adminCalls returns calls that only root may make. Their arguments are invalid, or they would
// break the test, so the test makes them only as users without the permission.
func adminCalls(n *Node) map[string]func(context.Context) error {
	header := func(_ kv.Header, err error) error { return err }
	return map[string]func(context.Context) error{
		"compact":   func(ctx context.Context) error { return header(n.Compact(ctx, 1)) },
		"add":       func(ctx context.Context) error { _, err := n.AddMember(ctx, kv.Member{}); return err },
		"remove":    func(ctx context.Context) error { return n.RemoveMember(ctx, 1) },
		"promote":   func(ctx context.Context) error { return n.PromoteMember(ctx, 1) },
		"update":    func(ctx context.Context) error { return n.UpdateMember(ctx, kv.Member{ID: 1}) },
		"move":      func(ctx context.Context) error { return n.MoveLeader(ctx, 0) },
		"backup":    func(ctx context.Context) error { return n.Backup(ctx, nil) },
		"alarm":     func(ctx context.Context) error { _, err := n.SetAlarm(ctx, kv.Alarm{}, true); return err },
		"downgrade": func(ctx context.Context) error { return n.SetDowngrade(ctx, "1.0.0") },
		"settings":  func(ctx context.Context) error { return n.SetSettings(ctx, Settings{}) },

		"enable":       func(ctx context.Context) error { return header(n.EnableAuth(ctx)) },
		"disable":      func(ctx context.Context) error { return header(n.DisableAuth(ctx)) },
		"add user":     func(ctx context.Context) error { return header(n.AddUser(ctx, kv.NewUser{Name: "eve"})) },
		"user":         func(ctx context.Context) error { _, _, err := n.User(ctx, "root"); return err },
		"users":        func(ctx context.Context) error { _, _, err := n.Users(ctx); return err },
		"delete user":  func(ctx context.Context) error { return header(n.DeleteUser(ctx, "bob")) },
		"password":     func(ctx context.Context) error { return header(n.SetPassword(ctx, "root", "x")) },
		"grant role":   func(ctx context.Context) error { return header(n.GrantRole(ctx, "alice", "root")) },
		"revoke role":  func(ctx context.Context) error { return header(n.RevokeRole(ctx, "root", "root")) },
		"add role":     func(ctx context.Context) error { return header(n.AddRole(ctx, "r")) },
		"role":         func(ctx context.Context) error { _, _, err := n.AuthRole(ctx, "bob"); return err },
		"roles":        func(ctx context.Context) error { _, _, err := n.AuthRoles(ctx); return err },
		"delete role":  func(ctx context.Context) error { return header(n.DeleteRole(ctx, "bob")) },
		"revoke token": func(ctx context.Context) error { return header(n.RevokeToken(ctx, kv.TokenID{})) },
		"create token": func(ctx context.Context) error {
			_, _, err := n.CreateToken(ctx, kv.NewAccessToken{ID: kv.TokenID{1}})
			return err
		},
		"access tokens":       func(ctx context.Context) error { _, _, err := n.AccessTokens(ctx); return err },
		"revoke access token": func(ctx context.Context) error { return header(n.RevokeAccessToken(ctx, kv.TokenID{1})) },
		"can": func(ctx context.Context) error {
			_, err := n.Can(ctx, kv.AccessQuery{User: "bob", Key: []byte("b")})
			return err
		},
		"grant permission": func(ctx context.Context) error {
			return header(n.GrantPermission(ctx, "alice", kv.Permission{Key: []byte("z")}))
		},
		"revoke permission": func(ctx context.Context) error {
			return header(n.RevokePermission(ctx, "bob", []byte("b"), nil))
		},
		"manage cluster": func(ctx context.Context) error { return n.Authorize(ctx, kv.ManageCluster) },
		"telemetry":      func(ctx context.Context) error { return n.Authorize(ctx, kv.ReadTelemetry) },
	}
}

// TestOldAuthRevision checks that a caller must log in again after any change of users or roles,
// and that permissions apply after a restart.
func TestOldAuthRevision(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := open(t, dir)
	enableAuth(t, n)
	alice := withUser(t, n, "alice")
	_, err := n.Put(alice, "a", "1")
	checkErr(t, "put with permission", err, nil)
	_, err = n.Put(alice, "c", "1")
	checkErr(t, "put without permission", err, kv.ErrPermissionDenied)
	_, err = n.AddRole(withUser(t, n, "root"), "another")
	checkErr(t, "add a role", err, nil)
	_, err = n.Put(alice, "a", "2")
	checkErr(t, "put with an old login", err, kv.ErrAuthOldRevision)
	_, err = n.Range(alice, kv.Range{Key: []byte("a")})
	checkErr(t, "range with an old login", err, kv.ErrAuthOldRevision)
	checkErr(t, "close", n.Close(), nil)

	n = open(t, dir)
	s, err := n.AuthStatus(t.Context())
	checkErr(t, "authentication status after a restart", err, nil)
	if !s.Enabled {
		t.Error("authentication is off after a restart, want on")
	}
	if want := n.Auth().Revision; s.Revision != want {
		t.Errorf("authentication revision after a restart: %d, want %d", s.Revision, want)
	}
	_, err = n.Put(withUser(t, n, "bob"), "b", "1")
	checkErr(t, "put with a read permission", err, kv.ErrPermissionDenied)
	_, err = n.DisableAuth(withUser(t, n, "root"))
	checkErr(t, "turn authentication off", err, nil)
	_, err = n.Put(kv.WithCaller(t.Context(), kv.Caller{}), "z", "1")
	checkErr(t, "put without a user while authentication is off", err, nil)
}

// TestWatchEndsWithPermission checks that a watch ends when its user loses the permission, also if
// no key in its range changes. Changes of other permissions do not end it.
func TestWatchEndsWithPermission(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir())
	enableAuth(t, n)
	batches := make(chan kv.WatchBatch)
	ended := make(chan error, 1)
	ctx := withUser(t, n, "bob")
	go func() {
		for batch, err := range n.Watch(ctx, kv.WatchRequest{Key: []byte("b")}) {
			if err != nil {
				ended <- err
				return
			}
			batches <- batch
		}
	}()
	<-batches
	if _, err := n.AddRole(t.Context(), "another"); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Put(t.Context(), "b", "1"); err != nil {
		t.Fatal(err)
	}
	if b := <-batches; len(b.Events) != 1 || string(b.Events[0].KV.Value) != "1" {
		t.Errorf("batch %+v, want one event with the value 1", b)
	}
	if _, err := n.RevokePermission(t.Context(), "bob", []byte("b"), nil); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-ended:
		checkErr(t, "watch without permission", err, kv.ErrPermissionDenied)
	case b := <-batches:
		t.Errorf("batch %+v after the permission was revoked, want the end of the watch", b)
	}
}

func TestPasswords(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir())
	ctx := t.Context()
	_, err := n.CheckPassword(ctx, "root", "secret")
	checkErr(t, "check a password while authentication is off", err, kv.ErrAuthNotEnabled)
	enableAuthWith(t, n, kv.NewUser{Name: "root", Password: "secret"})
	old, err := bcrypt.GenerateFromPassword([]byte("from etcd"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	for _, u := range []kv.NewUser{{Name: "imported", Hash: string(old)}, {Name: "empty"}} {
		if _, err := n.AddUser(ctx, u); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		user, password string
		want           error
	}{
		{"root", "secret", nil},
		{"root", "Secret", kv.ErrAuthFailed},
		{"root", "", kv.ErrAuthFailed},
		{"imported", "from etcd", nil},
		{"imported", "from", kv.ErrAuthFailed},
		{"empty", "", nil},
		{"alice", "", kv.ErrNoPasswordUser},
		{"nobody", "", kv.ErrAuthFailed},
		{"root", strings.Repeat("x", kv.MaxPassword+1), kv.ErrAuthFailed},
	} {
		revision, err := n.CheckPassword(ctx, c.user, c.password)
		checkErr(t, c.user+"/"+c.password, err, c.want)
		if err == nil && revision != n.Auth().Revision {
			t.Errorf("login of %s at authentication revision %d, want %d", c.user, revision, n.Auth().Revision)
		}
	}
	if _, err := n.SetPassword(ctx, "root", ""); err != nil {
		t.Fatal(err)
	}
	_, err = n.CheckPassword(ctx, "root", "")
	checkErr(t, "check an empty password after the password was removed", err, kv.ErrAuthFailed)
	_, err = n.AddUser(ctx, kv.NewUser{Name: "x", Password: strings.Repeat("x", kv.MaxPassword+1)})
	checkErr(t, "add a user with a long password", err, kv.ErrPasswordTooLong)
	for _, hash := range []string{"plain", "$2a$31$aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", "$argon2id$v=19$m=4000000000,t=2,p=1$c2FsdHNhbHQ$c2FsdHNhbHRzYWx0c2FsdA"} {
		if _, err := n.AddUser(ctx, kv.NewUser{Name: "x", Hash: hash}); kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("hash %q: %v", hash, err)
		}
	}
}

// TestLoginTokensOnAllMembers checks that a login token is valid on all members until it is
// revoked, its user changes or authentication is turned off.
func TestLoginTokensOnAllMembers(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		nodes := openCluster(t, 3)
		ctx := t.Context()
		enableAuth(t, nodes[0])
		add := func(id byte, user string, ttl time.Duration) error {
			revision := nodes[0].Auth().Revision
			_, err := nodes[0].AddToken(ctx, kv.LoginToken{ID: kv.TokenID{id}, Caller: kv.Caller{User: user, AuthRevision: revision}, TTL: ttl})
			return err
		}
		checkToken := func(id byte, user string, want error) {
			t.Helper()
			for _, n := range nodes {
				if err := n.Ready(ctx); err != nil { // waits until the member has applied all acknowledged writes
					t.Fatal(err)
				}
				c, err := n.TokenCaller(ctx, kv.TokenID{id})
				checkErr(t, fmt.Sprintf("login token %d", id), err, want)
				if c.User != user {
					t.Errorf("login token %d belongs to user %q, want %q", id, c.User, user)
				}
			}
		}
		checkErr(t, "add a token for alice", add(1, "alice", time.Hour), nil)
		checkErr(t, "add a second token for alice", add(2, "alice", time.Hour), nil)
		checkErr(t, "add a token with a short TTL", add(3, "bob", time.Millisecond), nil)
		checkErr(t, "add a token for an unknown user", add(4, "mallory", time.Hour), kv.ErrAuthFailed)
		checkErr(t, "add a token without a TTL", add(4, "bob", 0), kv.ErrInvalidTTL)
		checkToken(1, "alice", nil)
		checkToken(9, "", kv.ErrInvalidAuthToken)
		_, err := nodes[1].RevokeToken(ctx, kv.TokenID{1})
		checkErr(t, "revoke a token", err, nil)
		checkToken(1, "", kv.ErrInvalidAuthToken)
		old := nodes[0].Auth().Revision
		_, err = nodes[1].SetPassword(ctx, "alice", "new")
		checkErr(t, "change the password of alice", err, nil)
		checkToken(2, "", kv.ErrInvalidAuthToken)
		_, err = nodes[0].AddToken(ctx, kv.LoginToken{ID: kv.TokenID{5}, Caller: kv.Caller{User: "bob", AuthRevision: old}, TTL: time.Hour})
		checkErr(t, "add a token for an old login", err, kv.ErrAuthOldRevision)
		checkErr(t, "add a token for bob", add(6, "bob", time.Hour), nil)
		_, err = nodes[0].DisableAuth(ctx)
		checkErr(t, "turn authentication off", err, nil)
		checkToken(6, "", kv.ErrInvalidAuthToken)
		checkErr(t, "add a token while authentication is off", add(7, "bob", time.Hour), kv.ErrAuthNotEnabled)
	})
}

// TestOutdatedMemberCannotGrantAccess uses callers that a member has authenticated before users or
// tokens were changed. The cluster must check the current permissions. Changes for other users do
// not require a new login.
func TestOutdatedMemberCannotGrantAccess(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		nodes := openCluster(t, 3)
		ctx := t.Context()
		enableAuth(t, nodes[0])
		id := kv.TokenID{1}
		caller := kv.Caller{User: "alice", AuthRevision: nodes[0].Auth().Revision}
		_, err := nodes[0].AddToken(ctx, kv.LoginToken{ID: id, Caller: caller, TTL: time.Hour})
		checkErr(t, "add a token", err, nil)
		callers := make([]context.Context, len(nodes)) // by member
		for i, n := range nodes {
			c, err := n.TokenCaller(ctx, id)
			checkErr(t, "authenticate with the token", err, nil)
			callers[i] = kv.WithCaller(ctx, c)
		}
		checkAll := func(when string, want error) {
			t.Helper()
			for i, n := range nodes {
				for name, call := range aliceCalls(n) {
					checkErr(t, name+" "+when, call(callers[i]), want)
				}
			}
		}
		checkAll("with a valid token", nil)
		_, err = nodes[0].AddRole(ctx, "another")
		checkErr(t, "add a role", err, nil)
		checkAll("after a change of another role", nil)
		_, err = nodes[0].GrantPermission(ctx, "alice", kv.Permission{Access: kv.ReadAccess, Key: []byte("a"), End: []byte("c")})
		checkErr(t, "replace the permission of alice", err, nil)
		for i, n := range nodes {
			_, err := n.Put(callers[i], "a", "2")
			checkErr(t, "put after the write permission was revoked", err, kv.ErrPermissionDenied)
		}
		_, err = nodes[0].RevokeToken(ctx, id)
		checkErr(t, "revoke the token", err, nil)
		checkAll("with a revoked token", kv.ErrInvalidAuthToken)
	})
}

// aliceCalls returns calls that alice may make.
func aliceCalls(n *Node) map[string]func(context.Context) error {
	all := storeCalls(n)
	return map[string]func(context.Context) error{
		"put": func(ctx context.Context) error { _, err := n.Put(ctx, "a", "1"); return err },
		"range": func(ctx context.Context) error {
			_, err := n.Range(ctx, kv.Range{Key: []byte("a")})
			return err
		},
		"watch": func(ctx context.Context) error {
			for _, err := range n.Watch(ctx, kv.WatchRequest{Key: []byte("a")}) {
				return err
			}
			return nil
		},
		"own user":         func(ctx context.Context) error { _, _, err := n.User(ctx, "alice"); return err },
		"grant and revoke": all["grant and revoke"],
		"leases":           all["leases"],
	}
}

// callerStore makes all calls as a user who may read and write all keys.
type callerStore struct{ *Node }

func (s callerStore) ctx(ctx context.Context) context.Context {
	return kv.WithCaller(ctx, kv.Caller{User: "everything", AuthRevision: s.Auth().Revision})
}

func (s callerStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	return s.Node.Range(s.ctx(ctx), r)
}

func (s callerStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	return s.Node.Txn(s.ctx(ctx), t)
}

func (s callerStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return s.Node.Watch(s.ctx(ctx), w)
}

func (s callerStore) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	return s.Node.Grant(s.ctx(ctx), g)
}

func (s callerStore) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	return s.Node.KeepAlive(s.ctx(ctx), id)
}

func (s callerStore) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	return s.Node.Revoke(s.ctx(ctx), id)
}

func (s callerStore) TimeToLive(ctx context.Context, id kv.LeaseID, keys bool) (kv.LeaseResult, error) {
	return s.Node.TimeToLive(s.ctx(ctx), id, keys)
}

func (s callerStore) Leases(ctx context.Context) (kv.LeasesResult, error) {
	return s.Node.Leases(s.ctx(ctx))
}

// TestStoreWithUser runs the tests for stores as a user who may read and write all keys.
func TestStoreWithUser(t *testing.T) {
	need.Long(t)
	t.Parallel()
	kvtest.Run(t, func(t *testing.T) kv.Store {
		n := open(t, "data", withFS(new(vfs.Mem)))
		enableAuth(t, n)
		ctx := t.Context()
		_, err := n.AddUser(ctx, kv.NewUser{Name: "everything", NoPassword: true})
		checkErr(t, "add a user", err, nil)
		_, err = n.AddRole(ctx, "everything")
		checkErr(t, "add a role", err, nil)
		_, err = n.GrantRole(ctx, "everything", "everything")
		checkErr(t, "grant the role", err, nil)
		_, err = n.GrantPermission(ctx, "everything", kv.Permission{Access: kv.ReadWriteAccess, Key: []byte{0}, End: []byte{0}})
		checkErr(t, "grant the permission", err, nil)
		return callerStore{n}
	}, kvtest.Options{})
}

// TestMemberChangePermissions checks that the leader checks the permissions of the original caller
// when another member forwards a change of the member list.
func TestMemberChangePermissions(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		nodes := openCluster(t, 3)
		enableAuth(t, nodes[0])
		for i, n := range nodes {
			if err := n.Ready(t.Context()); err != nil {
				t.Fatal(err)
			}
			m := kv.Member{Name: fmt.Sprint("learner", i), Learner: true, PeerAddrs: []string{fmt.Sprintf("192.0.2.%d:1", i+1)}}
			m, err := n.AddMember(withUser(t, n, "root"), m)
			if err != nil {
				t.Fatal(err)
			}
			change := []machine.MemberChange{{Op: machine.RemoveMember, Member: kv.Member{ID: m.ID}}}
			// ServeChange is called directly, because RemoveMember checks the permission before it
			// forwards the call.
			if _, err := n.ServeChange(withUser(t, n, "alice"), membership.ChangeRequest{Changes: change}); !errors.Is(err, kv.ErrNotLeader) {
				checkErr(t, "remove a member as alice", err, kv.ErrPermissionDenied)
			}
			checkErr(t, "remove a member as root", n.RemoveMember(withUser(t, n, "root"), m.ID), nil)
		}
		members, err := nodes[0].Members(withUser(t, nodes[0], "bob"))
		checkErr(t, "list the members as bob", err, nil)
		if len(members) != 3 {
			t.Errorf("%d members, want 3", len(members))
		}
	})
}

// TestMembersAfterEnableAuth checks that members reject callers without a user immediately after
// authentication was turned on, although they may not have applied that change yet.
func TestMembersAfterEnableAuth(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		nodes := openCluster(t, 3)
		enableAuth(t, nodes[0])
		anonymous := kv.WithCaller(t.Context(), kv.Caller{})
		for range 50 {
			if _, err := nodes[0].DisableAuth(t.Context()); err != nil {
				t.Fatal(err)
			}
			if _, err := nodes[0].EnableAuth(t.Context()); err != nil {
				t.Fatal(err)
			}
			for _, n := range nodes[1:] {
				if members, err := n.Members(anonymous); err == nil {
					t.Fatalf("a caller without a user has received the member list %+v", members)
				}
			}
		}
	})
}
