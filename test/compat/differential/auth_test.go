package differential

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/test/compat/servers"
)

// steps is a separate flag, because operations with passwords are slow.
var steps = flag.Int("rights", 2000, "number of operations of each test of users and permissions")

// There are only a few names and passwords, so that operations often affect the same
// user or role.
var (
	userNames = [...]string{"root", "root", "alice", "alice", "bob", "carol", "dave", ""}
	roleNames = [...]string{"root", "readers", "readers", "writers", "writers", "some", "none", ""}
	passwords = [...]string{"one", "two", "three", ""}
)

// tokens contains the credentials of one user for etcd and for Concord.
type tokens struct{ user, etcd, concord string }

// authRunner makes random operations as random users.
type authRunner struct {
	*runner
	// jwt is true with JSON Web Tokens. They are signed with one key, so that both
	// servers accept them.
	jwt     bool
	enabled bool
	// passwords contains the password of each user, and current the latest tokens.
	passwords map[string]string
	current   map[string]tokens
	// failedLogins counts the failed logins of each user.
	failedLogins map[string]int
	// oldTokens contains tokens that may no longer be valid.
	oldTokens []tokens
	// permissionCount counts the permissions that each role received.
	permissionCount map[string]int
}

func TestAuthSimpleOneMember(t *testing.T) { testAuth(t, 1, "simple") }

func TestAuthSimpleThreeMembers(t *testing.T) { testAuth(t, 3, "simple") }

func TestAuthJWTOneMember(t *testing.T) { testAuth(t, 1, "jwt") }

func TestAuthJWTThreeMembers(t *testing.T) { testAuth(t, 3, "jwt") }

func testAuth(t *testing.T, members int, kind string) {
	from := *seed
	if from == 0 {
		from = uint64(time.Now().UnixNano())
	}
	t.Logf("-seed %d -rights %d", from, *steps)
	spec := kind
	if kind == "jwt" {
		key := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(key, []byte("a secret of both"), 0o600); err != nil {
			t.Fatal(err)
		}
		spec = "jwt,sign-method=HS256,ttl=24h,priv-key=" + key
	}
	r := &authRunner{
		runner: &runner{
			generator: &generator{Rand: rand.New(rand.NewPCG(from, 1)), revision: 1, serializable: members == 1},
			pair:      newPair(t, members, servers.AuthToken(spec)), tb: t, counts: map[string]int{},
		},
		jwt: kind == "jwt", passwords: map[string]string{}, current: map[string]tokens{}, failedLogins: map[string]int{}, permissionCount: map[string]int{},
	}
	started := time.Now()
	for i := range *steps {
		r.step()
		if r.differ >= *differences {
			t.Fatalf("different responses to operation %d of seed %d; previous operations:\n%s", i, from, strings.Join(r.last, "\n"))
		}
	}
	t.Logf("%d operations in %v, revision %d: %v", *steps, time.Since(started).Round(time.Second), r.revision, r.counts)
}

// step makes one operation.
func (r *authRunner) step() {
	switch n := r.IntN(1000); {
	// Operations with passwords are rare, because Concord's password hashes take much
	// CPU time.
	case n < 6 || !r.enabled && n < 300:
		r.prepare()
	case n < 60:
		r.status()
	case n < 70:
		r.login(userNames[r.IntN(len(userNames))])
	case n < 330:
		r.manage()
	case n < 390:
		r.watch()
	case n < 430:
		r.maintain()
	case n < 570:
		r.as("", r.rangeRequest())
	case n < 600:
		q := r.streamRequest()
		withKeys(q)
		r.call(r.randomCaller(), "RangeStream", q, rangeStream(q))
	case n < 750:
		r.as("", r.put())
	case n < 800:
		r.as("", r.deleteRange())
	case n < 900:
		t := r.txn(2)
		if len(t.Compare)+len(t.Success)+len(t.Failure) > 0 { // etcd rejects an empty transaction without a user, but not one with an outdated token
			r.as("", t)
		}
	case n < 910:
		r.as("", r.compaction())
	default:
		r.as("", r.leaseRequest())
	}
}

// prepare makes it likely that authentication is enabled, or grants a user a
// permission.
func (r *authRunner) prepare() {
	if r.enabled {
		user, role := userNames[2+r.IntN(5)], roleNames[1+r.IntN(5)]
		r.as("root", &pb.AuthUserAddRequest{Name: user, Password: passwords[0]})
		r.as("root", &pb.AuthRoleAddRequest{Name: role})
		r.as("root", &pb.AuthUserGrantRoleRequest{User: user, Role: role})
		r.as("root", r.permission(role))
		return
	}
	r.as("", &pb.AuthUserAddRequest{Name: "root", Password: passwords[0]})
	r.as("", &pb.AuthRoleAddRequest{Name: "root"})
	r.as("", &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
	if r.chance(50) {
		r.as("", new(pb.AuthEnableRequest))
	}
	r.status()
}

// status compares whether authentication is enabled.
func (r *authRunner) status() {
	if a := r.as("none", new(pb.AuthStatusRequest)); a.err == nil {
		r.enabled = a.msg.(*pb.AuthStatusResponse).Enabled
	}
}

// login requests tokens for a user, usually with the correct password.
func (r *authRunner) login(user string) {
	req := &pb.AuthenticateRequest{Name: user, Password: passwords[r.IntN(len(passwords))]}
	known, ok := r.passwords[user]
	// After five wrong passwords, Concord delays all logins of a user.
	tired := r.failedLogins[user] >= 4
	switch {
	case tired && !ok, r.failedLogins[user] >= 8:
		return
	case ok && (tired || r.chance(85)):
		req.Password = known
	}
	var got tokens
	answered := r.compare("Authenticate", req, func(ctx context.Context, c *grpc.ClientConn) response {
		resp, err := pb.NewAuthClient(c).Authenticate(ctx, req)
		if err == nil {
			if c == r.pair.etcd.Conns[0] {
				got.etcd = resp.Token
			} else {
				got.concord = resp.Token
			}
			resp.Token = "a token"
		} else if strings.Contains(err.Error(), "no password user") {
			// etcd's error reveals that the user exists; Concord's does not.
			err = rpctypes.ErrGRPCAuthFailed
		}
		return response{resp, err}
	})
	if answered.err != nil {
		if r.enabled {
			r.failedLogins[user]++
			if tired {
				delete(r.passwords, user) // the password is wrong, or the user has none
			}
		}
		return
	}
	got.user = user
	if was, ok := r.current[user]; ok {
		r.oldTokens = append(r.oldTokens, was)
	}
	r.current[user] = got
}

// randomCaller returns the credentials for the next call. Usually they are those of a
// logged-in user. A few calls have no credentials, an old token or an invalid token.
func (r *authRunner) randomCaller() tokens {
	switch n := r.IntN(100); {
	case n < 4:
		return tokens{}
	case n < 6:
		made := [...]string{"x", "abcdefghijklmnop.12", "a.b.c", ".", "Bearer"}[r.IntN(5)]
		return tokens{"made up", made, made}
	case n < 10 && len(r.oldTokens) > 0:
		return r.oldTokens[r.IntN(len(r.oldTokens))]
	case n < 45:
		return r.user("root")
	}
	return r.user(userNames[2+r.IntN(4)])
}

// user returns the tokens of a user, and logs the user in if necessary.
func (r *authRunner) user(name string) tokens {
	if _, ok := r.current[name]; !ok && r.enabled {
		r.login(name)
	}
	return r.current[name]
}

// as makes a call as a user. An empty name selects a random caller, and none means no
// credentials.
func (r *authRunner) as(user string, req proto.Message) response {
	who := tokens{}
	switch user {
	case "":
		who = r.randomCaller()
	case "none":
	default:
		who = r.user(user)
	}
	withKeys(req)
	a := r.call(who, string(req.ProtoReflect().Descriptor().Name()), req, authCallOf(req))
	if a.err != nil {
		return a
	}
	r.recordEffect(req)
	return a
}

// recordEffect records the effect of a change.
func (r *authRunner) recordEffect(req proto.Message) {
	switch q := req.(type) {
	case *pb.AuthUserAddRequest:
		r.discardTokens(q.Name)
		if !q.GetOptions().GetNoPassword() {
			r.passwords[q.Name] = q.Password
		}
	case *pb.AuthUserChangePasswordRequest:
		r.discardTokens(q.Name)
		r.passwords[q.Name] = q.Password
	case *pb.AuthUserDeleteRequest:
		r.discardTokens(q.Name)
		delete(r.passwords, q.Name)
	case *pb.AuthRoleDeleteRequest:
		r.permissionCount[q.Role] = 0
	case *pb.AuthRoleGrantPermissionRequest:
		r.permissionCount[q.Name]++
	case *pb.AuthDisableRequest:
		r.enabled = false
	case *pb.AuthEnableRequest:
		r.enabled = true
	}
}

// discardTokens discards the JSON Web Tokens of a changed user. Concord no longer accepts
// them, as etcd does with simple tokens. etcd continues to accept JSON Web Tokens for
// all calls except those that access keys.
func (r *authRunner) discardTokens(user string) {
	if !r.jwt {
		return
	}
	delete(r.current, user)
	r.oldTokens = slices.DeleteFunc(r.oldTokens, func(t tokens) bool { return t.user == user })
}

// call makes a call with tokens, and discards tokens that are no longer valid.
func (r *authRunner) call(who tokens, name string, req proto.Message, do call) response {
	field := [...]string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger}[r.IntN(2)]
	prefix := [...]string{"", "Bearer "}[r.IntN(2)]
	if r.jwt && r.chance(50) { // both servers accept each other's JSON Web Tokens
		who.etcd, who.concord = who.concord, who.etcd
	}
	r.note(fmt.Sprintf("as %q:", who.user))
	a := r.compare(name, req, func(ctx context.Context, c *grpc.ClientConn) response {
		token := who.concord
		if c == r.pair.etcd.Conns[0] {
			token = who.etcd
		}
		if token == "" {
			return do(ctx, c)
		}
		withToken := metadata.AppendToOutgoingContext(ctx, field, prefix+token)
		got := do(withToken, c)
		// A member ignores old tokens until it has applied AuthEnable, so the cluster rejects the
		// call as anonymous. Followers of etcd do the same, but here etcd has only one member.
		if c != r.pair.etcd.Conns[0] && len(r.pair.concord.Conns) > 1 && errors.Is(got.err, rpctypes.ErrGRPCUserEmpty) {
			if _, err := pb.NewAuthClient(c).AuthStatus(ctx, new(pb.AuthStatusRequest)); err != nil { // updates the member
				return response{err: err}
			}
			return do(withToken, c)
		}
		return got
	})
	s := status.Convert(a.err)
	r.counts[fmt.Sprint("= ", s.Message())]++
	if m := s.Message(); m == rpctypes.ErrorDesc(rpctypes.ErrGRPCInvalidAuthToken) || m == rpctypes.ErrorDesc(rpctypes.ErrGRPCAuthOldRevision) {
		if known, ok := r.current[who.user]; ok && (known.etcd == who.etcd || known.etcd == who.concord) && r.chance(60) {
			r.oldTokens = append(r.oldTokens, known)
			delete(r.current, who.user)
		}
	}
	if len(r.oldTokens) > 20 {
		r.oldTokens = r.oldTokens[10:]
	}
	return a
}

// maxGranted is the maximum number of permissions for which etcd's sort keeps the order
// of permissions with the same key.
const maxGranted = 12

// permission returns a request that grants a role a permission, or that deletes the
// role if it has many.
func (r *authRunner) permission(role string) proto.Message {
	if r.permissionCount[role] >= maxGranted {
		return &pb.AuthRoleDeleteRequest{Role: role}
	}
	req := &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: &authpb.Permission{
		PermType: authpb.Permission_Type(r.IntN(3)), Key: r.key(), RangeEnd: r.end(),
	}}
	if r.chance(2) {
		req.Perm = nil
	}
	return req
}

// manage reads or changes users and roles.
func (r *authRunner) manage() {
	who := ""
	if r.chance(50) {
		who = "root"
	}
	user, role := userNames[r.IntN(len(userNames))], roleNames[r.IntN(len(roleNames))]
	// Unlike etcd, Concord does not let the last administrator with a password lock itself out.
	restricting := who
	if r.enabled && r.passwords["root"] == "" {
		restricting = "root"
	}
	switch n := r.IntN(100); {
	case n < 4:
		r.as(who, &pb.AuthUserAddRequest{Name: user, Password: passwords[r.IntN(len(passwords))],
			Options: &authpb.UserAddOptions{NoPassword: r.chance(20)}})
	case n < 6:
		r.as(restricting, &pb.AuthUserDeleteRequest{Name: user})
	case n < 9:
		r.as(restricting, &pb.AuthUserChangePasswordRequest{Name: user, Password: passwords[r.IntN(len(passwords))]})
	case n < 29:
		r.as(who, &pb.AuthUserGrantRoleRequest{User: user, Role: role})
	case n < 38:
		r.as(restricting, &pb.AuthUserRevokeRoleRequest{Name: user, Role: role})
	case n < 44:
		if user == "" { // etcd treats a missing user as a user with an empty name
			user = "eve"
		}
		r.as(who, &pb.AuthUserGetRequest{Name: user})
	case n < 48:
		r.as(who, &pb.AuthUserListRequest{})
	case n < 54:
		r.as(who, &pb.AuthRoleAddRequest{Name: role})
	case n < 58:
		r.as(who, &pb.AuthRoleDeleteRequest{Role: role})
	case n < 64:
		r.as(who, &pb.AuthRoleGetRequest{Role: role})
	case n < 68:
		r.as(who, &pb.AuthRoleListRequest{})
	case n < 88:
		r.as(who, r.permission(role))
	case n < 95:
		r.as(who, &pb.AuthRoleRevokePermissionRequest{Role: role, Key: r.key(), RangeEnd: r.end()})
	case n < 98:
		r.as(who, new(pb.AuthEnableRequest))
	default:
		r.as("", new(pb.AuthDisableRequest))
	}
}
