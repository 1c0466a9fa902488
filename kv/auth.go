package kv

import (
	"context"
	"encoding/binary"
	"time"
)

// Caller is the authenticated identity of a request. A server determines it and
// attaches it to the context with [WithCaller]. The store checks the permissions of the
// caller when it executes the request.
//
// A context without a caller is for calls of the embedding program itself, which are
// always allowed. A server must attach a caller to each request that it receives. The
// zero Caller is anonymous and has no permissions if authentication is enabled. If
// authentication is disabled, everything is allowed.
type Caller struct {
	// User is the user name. It is empty for an anonymous caller.
	User string
	// AuthRevision is the [AuthStatus.Revision] at which the caller was authenticated.
	// If the request contains a token, it is the revision in the token. If the request
	// proves the identity in another way, such as by a certificate, it is the current
	// revision. 0 means that the caller has not been authenticated.
	//
	// If users, roles or permissions have changed since then, the store rejects
	// operations on keys with [ErrAuthOldRevision], as in etcd. The client must then
	// authenticate again.
	AuthRevision uint64
	// Token is the [TokenID.Mark] of the token that authenticated the caller, or 0. If Token is
	// set, the store ignores AuthRevision. Instead, it checks the token when it executes the
	// request, and returns [ErrInvalidAuthToken] if the token is invalid.
	//
	// A running watch that was started with an [AccessToken] ends when that token expires or is
	// revoked. A watch that was started with a [LoginToken] continues even after that token has
	// expired or was revoked.
	Token uint64
}

type (
	callerKey struct{}
	tokenKey  struct{}
)

// callerContext is a context with a caller. It needs only one memory allocation per request.
type callerContext struct {
	context.Context
	caller Caller
	token  *TokenID // set by WithTokenID
}

func (c *callerContext) Value(key any) any {
	switch key {
	case callerKey{}:
		return &c.caller
	case tokenKey{}:
		return c.token
	}
	return c.Context.Value(key)
}

// WithCaller returns a context for calls on behalf of c.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return &callerContext{ctx, c, nil}
}

// CallerOf returns the [Caller] stored in ctx. It returns nil if the call comes from the
// application that embeds Concord, not from a client. The result must not be modified.
func CallerOf(ctx context.Context) *Caller {
	c, _ := ctx.Value(callerKey{}).(*Caller)
	return c
}

// WithoutCaller returns a copy of ctx without a [Caller]. Calls with this context count as calls by
// the application that embeds Concord, not by a client.
func WithoutCaller(ctx context.Context) context.Context {
	if CallerOf(ctx) == nil {
		return ctx
	}
	return context.WithValue(ctx, callerKey{}, (*Caller)(nil))
}

// RootName is the name of the role that has all permissions. It is also the name of the
// user that must have this role before authentication can be enabled.
const RootName = "root"

// The limits of users and roles.
const (
	// MaxAuthName is the maximum length of the name of a user or role, in bytes.
	MaxAuthName = 1 << 10
	// MaxPassword is the maximum length of a password, in bytes.
	MaxPassword = 512
)

// Access is the type of access to keys that a permission allows. The numbers are those of etcd.
type Access uint8

// The kinds of access.
const (
	ReadAccess Access = iota
	WriteAccess
	ReadWriteAccess
)

var accessNames = [...]string{"read", "write", "readwrite"}

// String returns read, write or readwrite, as etcdctl does.
func (a Access) String() string {
	if int(a) < len(accessNames) {
		return accessNames[a]
	}
	return "unknown"
}

// Permission allows access to the keys in the range of Key and End, see [Range].
// Several permissions of a user can together cover the range of a request.
type Permission struct {
	Access   Access
	Key, End []byte
}

// User is a user and its roles.
type User struct {
	Name string
	// NoPassword is true if the user cannot log in with a password.
	NoPassword bool
	// Roles contains the names of the roles, sorted.
	Roles []string
}

// NewUser is a request to add a user.
type NewUser struct {
	Name string
	// Password can be empty. The member stores and sends only the hash of the password.
	Password string
	// Hash is a password hash that replaces Password, for example to import users from another
	// store. It is in the usual text format of argon2id or bcrypt ("$argon2id$…", "$2a$…").
	Hash string
	// NoPassword creates a user that cannot log in with a password.
	NoPassword bool
}

// AuthRole is a named set of permissions for users and access tokens. It is unrelated
// to [Role], the Raft role of a member.
type AuthRole struct {
	Name string
	// Permissions are sorted by key. The role [RootName] has a single permission with
	// an empty Key, which covers all keys.
	Permissions []Permission
}

// AuthStatus is the state of authentication.
type AuthStatus struct {
	Header
	// Enabled is true if authentication is enabled.
	Enabled bool
	// Revision increases with each change of users, roles and permissions. As in etcd,
	// its first value is 1.
	Revision uint64
}

// Right is a permission for operations other than access to keys.
type Right uint8

// The rights. The role [RootName] has all of them.
const (
	// AnyUser is the right of every authenticated caller.
	AnyUser Right = iota
	// ManageCluster permits compactions, and changes of members, leadership, settings and alarms.
	ManageCluster
	// ManageAuth permits changes of users, roles, permissions and tokens.
	ManageAuth
	// TakeBackup permits snapshots and hashes of the complete state.
	TakeBackup
	// ReadTelemetry permits access to metrics and debug pages.
	ReadTelemetry
	// ScheduleBackups permits changes of the backup schedule. Only the role [RootName] has this
	// right.
	ScheduleBackups
)

// AuthStore manages users, roles and login tokens, and authorizes callers. It is an
// optional interface of a [Store]. A store that implements it rejects requests for
// which the [Caller] lacks the permission with [ErrPermissionDenied]. It rejects
// callers that are not authenticated with [ErrUserEmpty], [ErrAuthOldRevision] or
// [ErrInvalidAuthToken].
//
// While authentication is enabled, changes need the right [ManageAuth]. Changes need a
// majority, like writes. They apply to all later operations and do not change the
// revision of the store.
type AuthStore interface {
	Authorizer
	UserStore
	RoleStore
	LoginTokenStore
}

// Authorizer enables authentication, checks passwords and authorizes callers.
type Authorizer interface {
	// EnableAuth enables authentication. This requires a user root with the role root, or an access
	// token with that role; otherwise the error is [ErrRootUserNotFound] or
	// [ErrRootRoleNotGranted]. It has no effect if authentication is already enabled.
	EnableAuth(ctx context.Context) (Header, error)
	// DisableAuth disables authentication.
	DisableAuth(ctx context.Context) (Header, error)
	// AuthStatus returns the authentication status. Every caller may read it. The read
	// is linearizable.
	AuthStatus(ctx context.Context) (AuthStatus, error)
	// Auth returns the authentication status that this member has applied. The header in
	// the result is zero. The call reads only local memory.
	Auth() AuthStatus
	// CheckPassword checks the password of a user. It returns the auth revision at
	// which the password was valid. It returns [ErrAuthNotEnabled], and [ErrAuthFailed]
	// or an error that wraps it if the password is wrong.
	//
	// A check takes tens of milliseconds of CPU time, also for users that do not exist.
	// Only a few checks run at the same time; up to a thousand wait, and further ones
	// return [ErrOverloaded]. The caller of ctx is ignored.
	CheckPassword(ctx context.Context, user, password string) (authRevision uint64, err error)
	// Authorize returns nil if the caller of ctx has the right r. The methods of [Store] and
	// [Cluster] check permissions themselves. A server needs Authorize only to reject a request
	// early, or for other actions, such as sending a snapshot.
	Authorize(ctx context.Context, r Right) error
}

// UserStore manages users.
type UserStore interface {
	// AddUser adds a user. Possible errors are [ErrUserEmpty] and [ErrUserExists].
	AddUser(ctx context.Context, u NewUser) (Header, error)
	// User returns a user, or [ErrUserNotFound]. Users can read their own entry without
	// further rights. The read is linearizable.
	User(ctx context.Context, name string) (User, Header, error)
	// Users returns the names of all users, sorted. The read is linearizable.
	Users(ctx context.Context) ([]string, Header, error)
	// DeleteUser deletes a user. Possible errors are [ErrUserNotFound], and
	// [ErrInvalidAuthManagement] for the user root while authentication is enabled.
	DeleteUser(ctx context.Context, name string) (Header, error)
	// SetPassword sets the password of a user, or returns [ErrUserNotFound]. After a
	// change to an empty password, the user cannot log in with a password. A user
	// that was created with NoPassword never gets a password.
	SetPassword(ctx context.Context, name, password string) (Header, error)
	// GrantRole grants a role to a user. Possible errors are [ErrUserNotFound] and
	// [ErrRoleNotFound]. It has no effect if the user already has the role.
	GrantRole(ctx context.Context, user, role string) (Header, error)
	// RevokeRole removes a role from a user. Possible errors are [ErrUserNotFound],
	// [ErrRoleNotGranted], and, while authentication is enabled,
	// [ErrInvalidAuthManagement] for the role root of the user root.
	RevokeRole(ctx context.Context, user, role string) (Header, error)
}

// RoleStore manages roles and their permissions.
type RoleStore interface {
	// AddRole adds a role without permissions. Possible errors are [ErrRoleEmpty] and
	// [ErrRoleExists].
	AddRole(ctx context.Context, name string) (Header, error)
	// AuthRole returns a role, or [ErrRoleNotFound]. Users can read their own roles
	// without further rights. The read is linearizable.
	AuthRole(ctx context.Context, name string) (AuthRole, Header, error)
	// AuthRoles returns the names of all roles, sorted. The read is linearizable.
	AuthRoles(ctx context.Context) ([]string, Header, error)
	// DeleteRole deletes a role and removes it from all users. Possible errors are
	// [ErrRoleNotFound], and [ErrInvalidAuthManagement] for the role root while
	// authentication is enabled.
	DeleteRole(ctx context.Context, name string) (Header, error)
	// GrantPermission adds a permission to a role. If the role already has a permission
	// with the same key and end, its type of access is replaced. Possible errors are
	// [ErrRoleNotFound], and [ErrInvalidAuthManagement] for an empty key or range.
	GrantPermission(ctx context.Context, role string, p Permission) (Header, error)
	// RevokePermission removes the permission with exactly this key and end. Possible
	// errors are [ErrRoleNotFound] and [ErrPermissionNotGranted].
	RevokePermission(ctx context.Context, role string, key, end []byte) (Header, error)
}

// TokenID is the SHA-256 hash of a token. The store retains only this hash. A token
// must contain at least 128 random bits.
type TokenID [32]byte

// Mark returns the first 8 bytes of the hash, which are sufficient to identify a token.
func (id TokenID) Mark() uint64 { return binary.BigEndian.Uint64(id[:]) }

// LoginToken is a token that a user receives at login.
type LoginToken struct {
	ID TokenID
	// Caller is the identity of requests with this token.
	Caller Caller
	// TTL is how long the token stays valid without a renewal, on the cluster's clock ([Time]). It
	// must be positive.
	TTL time.Duration
}

// LoginTokenStore stores login tokens in the replicated state. The tokens are valid on
// all members, also after a restart.
type LoginTokenStore interface {
	// AddToken stores a token. The caller of AddToken must have authenticated the user;
	// the caller of ctx is ignored. If users, roles or permissions have changed since
	// t.Caller.AuthRevision, it returns [ErrAuthOldRevision]; authenticate the user
	// again.
	//
	// Each user can have about ten thousand tokens, and all users together eight times as many. If
	// the user has reached its limit, the token of this user that expires first is deleted. If the
	// limit for all users is reached, a token of the user with the most tokens is deleted.
	AddToken(ctx context.Context, t LoginToken) (Header, error)
	// TokenCaller returns the [Caller] that a login token or access token authenticates, or
	// [ErrInvalidAuthToken]. As a side effect, it may renew a login token.
	//
	// TokenCaller reads the local state. It contacts other members only if the local state does not
	// contain the token. The store checks the token again when it executes a request of the
	// returned caller.
	TokenCaller(ctx context.Context, id TokenID) (Caller, error)
	// RevokeToken deletes a token. Each member rejects the token once it has applied the deletion.
	// A missing token is not an error. The call requires the [ManageAuth] right.
	RevokeToken(ctx context.Context, id TokenID) (Header, error)
}

// Errors of authentication and authorization. The messages are the same as in etcd.
var (
	ErrPermissionDenied = &Error{Code: PermissionDenied, Message: "permission denied"}
	ErrUserEmpty        = &Error{Code: Unauthenticated, Message: "user name is empty"}
	ErrInvalidAuthToken = &Error{Code: Unauthenticated, Message: "invalid auth token"}
	ErrAuthOldRevision  = &Error{Code: Unauthenticated, Message: "revision of auth store is old"}
	ErrAuthFailed       = &Error{Code: Unauthenticated, Message: "authentication failed, invalid user ID or password"}
	ErrNoPasswordUser   = &Error{
		Code: Unauthenticated, Err: ErrAuthFailed,
		Message: "authentication failed, password was given for no password user",
	}
	ErrLoginRefused          = &Error{Code: Unauthenticated, Err: ErrAuthFailed, Message: "login refused"} // of an external identity
	ErrAuthNotEnabled        = &Error{Code: FailedPrecondition, Message: "authentication is not enabled"}
	ErrRootUserNotFound      = &Error{Code: FailedPrecondition, Message: "root user does not exist"}
	ErrRootRoleNotGranted    = &Error{Code: FailedPrecondition, Message: "root user does not have root role"}
	ErrUserExists            = &Error{Code: Exists, Message: "user name already exists"}
	ErrUserNotFound          = &Error{Code: NotFound, Message: "user name not found"}
	ErrRoleEmpty             = &Error{Code: InvalidArgument, Message: "role name is empty"}
	ErrRoleExists            = &Error{Code: Exists, Message: "role name already exists"}
	ErrRoleNotFound          = &Error{Code: NotFound, Message: "role name not found"}
	ErrRoleNotGranted        = &Error{Code: FailedPrecondition, Message: "role is not granted to the user"}
	ErrPermissionNotGiven    = &Error{Code: InvalidArgument, Message: "permission not given"}
	ErrPermissionNotGranted  = &Error{Code: FailedPrecondition, Message: "permission is not granted to the role"}
	ErrInvalidAuthManagement = &Error{Code: InvalidArgument, Message: "invalid auth management"}
	ErrPasswordTooLong       = &Error{Code: InvalidArgument, Message: "password is too long; at most 512 bytes are allowed"}
	ErrAuthNameTooLong       = &Error{Code: InvalidArgument, Message: "name of a user or role is too long; at most 1024 bytes are allowed"}
)
