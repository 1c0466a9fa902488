package kv

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"hash/crc32"
	"time"
)

// TokenPrefix is the prefix of every access token. Secret scanners can search for it in
// source code and logs.
const TokenPrefix = "sk_concord_"

// The format of access tokens: the prefix, 43 random characters (more than 256 bits),
// and a CRC-32 checksum as 6 digits of base 62. The checksum detects typing errors
// without a request to the store. GitHub's tokens have the same format ("Behind
// GitHub's new authentication token formats", 2021).
const (
	secretDigits   = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	secretRandom   = 43
	secretChecksum = 6
	// SecretLength is the length of every access token in bytes.
	SecretLength = len(TokenPrefix) + secretRandom + secretChecksum
)

// NewSecretToken generates an access token. To make it valid, pass its ID, which
// [ParseSecretToken] returns, to [AccessTokenStore.CreateToken].
func NewSecretToken() string {
	// Discard random bytes >= limit, so that all digits are equally probable.
	const limit = 256 / len(secretDigits) * len(secretDigits)
	secret := append(make([]byte, 0, SecretLength), TokenPrefix...)
	for random := make([]byte, 64); len(secret) < SecretLength-secretChecksum; {
		_, _ = rand.Read(random) // never fails, by its documentation
		for _, b := range random {
			if int(b) < limit && len(secret) < SecretLength-secretChecksum {
				secret = append(secret, secretDigits[int(b)%len(secretDigits)])
			}
		}
	}
	sum := checksumOf(string(secret))
	return string(append(secret, sum[:]...))
}

// checksumOf returns the checksum of a token. Unlike crc32.ChecksumIEEE, it needs no
// heap allocation.
func checksumOf(secret string) (digits [secretChecksum]byte) {
	sum := ^uint32(0)
	for i := range len(secret) {
		sum = crc32.IEEETable[byte(sum)^secret[i]] ^ sum>>8
	}
	sum = ^sum
	for i := range digits {
		digits[len(digits)-1-i] = secretDigits[sum%uint32(len(secretDigits))]
		sum /= uint32(len(secretDigits))
	}
	return digits
}

// ParseSecretToken returns the ID of an access token, which is its SHA-256 hash. For an
// incomplete or mistyped token, the error matches [ErrInvalidAuthToken] and does not
// contain the token. ParseSecretToken does not allocate memory.
func ParseSecretToken(secret string) (TokenID, error) {
	switch {
	case len(secret) < len(TokenPrefix) || secret[:len(TokenPrefix)] != TokenPrefix:
		return TokenID{}, errSecretPrefix
	case len(secret) != SecretLength:
		return TokenID{}, errSecretLength
	}
	const random = SecretLength - secretChecksum
	if sum := checksumOf(secret[:random]); string(sum[:]) != secret[random:] {
		return TokenID{}, errSecretChecksum
	}
	var buf [SecretLength]byte
	copy(buf[:], secret)
	return sha256.Sum256(buf[:]), nil
}

// Errors of ParseSecretToken.
var (
	errSecretPrefix = &Error{
		Code: Unauthenticated, Err: ErrInvalidAuthToken,
		Message: "invalid auth token: an access token begins with " + TokenPrefix,
	}
	errSecretLength = &Error{
		Code: Unauthenticated, Err: ErrInvalidAuthToken,
		Message: "invalid auth token: an access token has 60 characters; this one is incomplete or too long",
	}
	errSecretChecksum = &Error{
		Code: Unauthenticated, Err: ErrInvalidAuthToken,
		Message: "invalid auth token: its checksum is wrong; check for a typing error",
	}
)

// String returns the first 16 hexadecimal digits of the ID, which lists and logs show.
// They do not reveal the token.
func (id TokenID) String() string { return hex.EncodeToString(id[:8]) }

// Predefined roles. Each grants one [Right], and no access to keys.
//
// Access tokens can use these roles at once. To give one to a user, first create it with
// [RoleStore.AddRole].
//
// A caller with [AuthAdminRole] cannot make itself root. Only root can:
//   - disable authentication
//   - grant the root role
//   - change users and tokens that have the root role
const (
	ClusterRole   = "concord:cluster"   // [ManageCluster]
	AuthAdminRole = "concord:auth"      // [ManageAuth]
	BackupRole    = "concord:backup"    // [TakeBackup]
	TelemetryRole = "concord:telemetry" // [ReadTelemetry]
)

// The limits of access tokens.
const (
	// MaxAccessTokens is the maximum number of access tokens.
	MaxAccessTokens = 10_000
	// MaxTokenName is the maximum length of the name of an access token, in bytes.
	MaxTokenName = 128
	// MaxTokenRights is the maximum number of roles and permissions per token. MaxTokenBytes
	// is the maximum total size of the name, roles and permissions of a token.
	MaxTokenRights = 256
	MaxTokenBytes  = 64 << 10
)

// AccessToken describes a credential of a program, which has its own permissions. The
// store contains only the hash of the token.
//
// For requests with the token, [Caller.User] is the result of [TokenUser]. The
// [UserStore] does not contain this name.
type AccessToken struct {
	ID TokenID
	// Name is unique. It can be empty.
	Name string
	// Roles contains the names of the roles, sorted.
	Roles []string
	// Permissions contains the permissions of the token itself, without those of its
	// roles, sorted by key.
	Permissions []Permission
	// Created and Expires are in cluster time. If Expires is 0, the token does not expire.
	Created, Expires Time
	// LastUsed is when the member that returned this AccessToken last received a
	// request with the token, rounded down to an hour. It is zero if that member
	// has received no such request since its start.
	LastUsed time.Time
	// These fields say where the token comes from. All are empty for tokens created below feature
	// level 3.
	//   - Machine names a host if this is that host's root token. Otherwise it is empty.
	//   - Creator is the [Caller.User] that created the token.
	//   - Origin names the host whose root token created this token, directly or through other
	//     tokens. It is empty if there is none.
	Machine, Creator, Origin string
	// Limits is set by [CallerAdmin.ChangeToken].
	Limits TokenLimits
}

// NewAccessToken is a request to create an access token.
type NewAccessToken struct {
	// ID is the hash of the token, see [ParseSecretToken]. The store never receives the
	// token itself.
	ID TokenID
	// Name is optional. It must not contain control characters.
	Name string
	// Roles and Permissions determine the permissions of the token. If both are empty,
	// the token has only the right [AnyUser].
	Roles       []string
	Permissions []Permission
	// TTL is the lifetime of the token on the cluster's clock ([Time]), at most [MaxTTL]. 0 means
	// that the token does not expire.
	TTL time.Duration
	// Machine optionally names a host, and makes this token that host's root token. The token must
	// then have the root role and no TTL.
	//
	// If the token already exists without a Machine, the request sets only this field.
	//
	// Only the program that embeds the member may set Machine; a [Caller] gets [InvalidArgument].
	Machine string
}

// AccessTokenStore manages access tokens. It is an optional interface of a store with
// an [AuthStore]. Each member accepts a new token as soon as it has applied the
// creation of the token.
//
// Changes of access tokens do not change [AuthStatus.Revision].
type AccessTokenStore interface {
	// CreateToken registers an access token. The caller needs the right [ManageAuth]. Only a caller
	// with the role root can create a token with the role root. Possible errors are
	// [ErrTokenExists], [ErrRoleNotFound] and [ErrTooManyTokens]. A permission without a key causes
	// [ErrInvalidAuthManagement].
	CreateToken(ctx context.Context, t NewAccessToken) (AccessToken, Header, error)
	// AccessTokens returns the access tokens: first those with a name, sorted by name, then the
	// others, sorted by ID. The caller needs the right [ManageAuth]. Without this right, an access
	// token can read only its own entry. The read is linearizable.
	AccessTokens(ctx context.Context) ([]AccessToken, Header, error)
	// RevokeAccessToken deletes an access token. Each member that has applied the change rejects
	// requests with the token and ends the token's watches. The caller needs the right
	// [ManageAuth], and the role root to revoke a token with that role. Possible errors are
	// [ErrTokenNotFound], and [ErrLastRoot] if no user or token with the role root would remain.
	RevokeAccessToken(ctx context.Context, id TokenID) (Header, error)
	// Can reports whether a user or token may access keys, and why. A query about anyone but the
	// caller requires the [ManageAuth] right. The read is linearizable.
	Can(ctx context.Context, q AccessQuery) (AccessDecision, error)
}

// AccessQuery asks whether a user or an access token may read or write keys.
type AccessQuery struct {
	// User is the name of the user. If it is empty, the query is about the access token
	// in the field Token.
	User  string
	Token TokenID
	// Access is the type of access.
	Access Access
	// Key and End select the keys, see [Range].
	Key, End []byte
}

// AccessDecision is the result of [AccessTokenStore.Can].
type AccessDecision struct {
	Header
	Allowed bool
	// Because is the reason.
	Because AccessReason
	// Rules contains the permissions that together allow the access, sorted by key. It
	// is set only if Because is [ReasonPermissions].
	Rules []Rule
	// Missing is the first key that the caller may not access, and MissingAccess the
	// denied type of access. Both are set only if Because is [ReasonNoPermission].
	Missing       []byte
	MissingAccess Access
}

// Rule is a permission and the role that contains it.
type Rule struct {
	// Role is the role that contains the permission, or "" for an access token's own permission.
	Role string
	Permission
}

// AccessReason is the reason why an access is allowed or denied, see [AccessDecision].
type AccessReason uint8

// The reasons.
const (
	// ReasonAuthDisabled: authentication is disabled, so everything is allowed.
	ReasonAuthDisabled AccessReason = iota
	// ReasonRoot: the role root allows everything.
	ReasonRoot
	// ReasonPermissions: permissions allow the access.
	ReasonPermissions
	// ReasonNoPermission: the caller has no permission for at least one of the keys.
	ReasonNoPermission
	// ReasonUnknownCaller: the user or token does not exist, for example because the
	// token has expired.
	ReasonUnknownCaller
)

var reasonNames = [...]string{"authentication is off", "role root", "permissions", "no permission", "unknown user or token"}

// String returns the reason in words.
func (b AccessReason) String() string {
	if int(b) < len(reasonNames) {
		return reasonNames[b]
	}
	return "unknown reason"
}

// Errors about access tokens.
var (
	ErrTokenExists   = &Error{Code: Exists, Message: "an access token of that name or secret exists already"}
	ErrTokenNotFound = &Error{Code: NotFound, Message: "access token not found"}
	ErrTooManyTokens = &Error{Code: ResourceExhausted, Message: "there are 10000 access tokens already; revoke some that are not used"}
	ErrLastRoot      = &Error{
		Code:    FailedPrecondition,
		Message: "nobody else has the role root for good; make another access token with it first, or a user root",
	}
	ErrAuthSetUp = &Error{Code: FailedPrecondition, Message: "authentication has been set up already"}
)

// WithTokenID returns a context whose calls are authenticated by the login token or access token
// with this ID. At each call, the store checks the token and returns [ErrInvalidAuthToken] if it is
// invalid.
//
// WithTokenID is for programs that embed a member. A server uses
// [LoginTokenStore.TokenCaller] and [WithCaller] instead.
func WithTokenID(ctx context.Context, id TokenID) context.Context {
	return &callerContext{ctx, Caller{User: tokenUser, Token: NoTokenMark}, &id}
}

// TokenIDOf returns the token ID that [WithTokenID] has added to ctx, or nil if there
// is none. [WithCaller] and [WithoutCaller] remove the token ID.
func TokenIDOf(ctx context.Context) *TokenID {
	id, _ := ctx.Value(tokenKey{}).(*TokenID)
	if CallerOf(ctx) == nil {
		return nil
	}
	return id
}

// NoTokenMark is a placeholder in [Caller.Token] for a token that was not checked yet. It matches
// no valid token (see [TokenID.Mark]), so the store rejects such a caller.
const NoTokenMark = 1<<64 - 1

// tokenUser is the prefix of [Caller.User] for access tokens.
const tokenUser = "token:"

// TokenUser returns the [Caller.User] of an access token: "token:" and its name. If the
// name is empty, TokenUser uses the ID instead.
func TokenUser(id TokenID, name string) string {
	if name == "" {
		return tokenUser + id.String()
	}
	return tokenUser + name
}
