package wire

import (
	"encoding/hex"
	"math"
	"net/http"
	"time"

	"github.com/concord-kv/concord/kv"
)

// The endpoints for access tokens. Every caller may list its own token and check its own access. If
// a request concerns another token or user, the member checks that the caller has the necessary
// right.
var (
	ListTokens = Endpoint[None, Tokens]{
		Method: http.MethodGet, Path: "/v1/auth/tokens", Right: kv.AnyUser, Lenient: true,
		Summary: "List the access tokens, without their secrets.",
		Description: `Callers without permission to manage tokens receive only the token that they
sent with the request.`,
	}
	CreateToken = Endpoint[NewToken, CreatedToken]{
		Method: http.MethodPost, Path: "/v1/auth/tokens", Right: kv.ManageAuth, Lenient: true,
		Summary: "Create an access token. It is immediately valid on every member.",
		Description: `Recommended: create the secret yourself and send only its SHA-256. The
secret is then never sent to a member before it is used.`,
	}
	RevokeToken = Endpoint[None, RevokedToken]{
		Method: http.MethodDelete, Path: "/v1/auth/tokens/{name}", Right: kv.ManageAuth, Lenient: true,
		Summary:  "Revoke an access token on all members, and end its watches.",
		Wildcard: "The ID or name of the token, or the SHA-256 of its secret. The secret itself is rejected.",
	}
	CheckAccess = Endpoint[AccessQuestion, AccessResult]{
		Method: http.MethodPost, Path: "/v1/auth/can", Right: kv.AnyUser, Lenient: true,
		Summary:     "Check whether a user or token may read or write keys.",
		Description: "Every caller may check its own access.",
		Result:      "The result.",
	}
)

// Header contains the store revision and the cluster time to which a response refers.
type Header struct {
	Revision kv.Revision `json:"revision" doc:"The revision of the store in this response."`
	Time     kv.Time     `json:"time_ms" doc:"The cluster time of this revision."`
}

// FromHeader returns the JSON form of a header.
func FromHeader(h kv.Header) Header { return Header{Revision: h.Revision, Time: h.Time} }

// ToHeader is the inverse of [FromHeader].
func ToHeader(h Header) kv.Header { return kv.Header{Revision: h.Revision, Time: h.Time} }

// Token is an access token, without its secret.
type Token struct {
	ID          string       `json:"id" doc:"Start of the secret's SHA-256: 16 hexadecimal digits."`
	SHA256      string       `json:"sha256" doc:"SHA-256 of the secret: 64 hexadecimal digits."`
	Name        string       `json:"name"`
	Roles       []string     `json:"roles"`
	Permissions []Permission `json:"permissions"`
	AgeMillis   int64        `json:"age_ms" doc:"The age in cluster time."`
	LeftMillis  *int64       `json:"left_ms" doc:"The remaining lifetime; null if it does not expire."`
	LastUsed    string       `json:"last_used" doc:"The hour in which this member last received the token (RFC 3339); empty if never since the member started."`
	Machine     string       `json:"machine,omitempty" doc:"The machine whose root token this is. Missing if the token was created below feature level 3."`
	Creator     string       `json:"creator,omitempty" doc:"The user that has created the token, or token:NAME. Missing if the token was created below feature level 3."`
	Origin      string       `json:"origin,omitempty" doc:"The machine whose root token has created the token, directly or through other tokens."`
	Limits      *TokenLimits `json:"limits,omitempty"`
}

// FromToken returns the JSON form of a token at the cluster time now.
func FromToken(t *kv.AccessToken, now kv.Time) Token {
	out := Token{
		ID: t.ID.String(), SHA256: FromTokenID(t.ID), Name: t.Name, Roles: append([]string{}, t.Roles...),
		Permissions: fromPermissions(t.Permissions), AgeMillis: max(0, now.Sub(t.Created).Milliseconds()),
		Machine: t.Machine, Creator: t.Creator, Origin: t.Origin, Limits: fromTokenLimits(t.Limits),
	}
	if t.Expires != 0 {
		out.LeftMillis = new(max(0, t.Expires.Sub(now).Milliseconds()))
	}
	if !t.LastUsed.IsZero() {
		out.LastUsed = t.LastUsed.UTC().Format(time.RFC3339)
	}
	return out
}

// ToToken is the inverse of [FromToken].
func ToToken(t *Token, now kv.Time) (out kv.AccessToken, err error) {
	out = kv.AccessToken{Name: t.Name, Roles: t.Roles, Created: now - kv.Time(t.AgeMillis), Limits: toTokenLimits(t.Limits)}
	out.Machine, out.Creator, out.Origin = t.Machine, t.Creator, t.Origin
	if out.ID, err = ToTokenID(t.SHA256); err != nil {
		return out, incompatible("token ID")
	}
	if out.Permissions, err = toPermissions(t.Permissions); err != nil {
		return out, incompatible("permission")
	}
	if t.LeftMillis != nil {
		out.Expires = now + kv.Time(*t.LeftMillis)
	}
	if at, err := time.Parse(time.RFC3339, t.LastUsed); err == nil { // otherwise it was never used
		out.LastUsed = at
	}
	return out, nil
}

func incompatible(what string) error {
	return kv.Errorf(kv.Unsupported, "the response contains no valid %s; the member has an incompatible version: %w", what, kv.ErrUnsupported)
}

// FromTokenID returns the complete ID of a token in hexadecimal.
func FromTokenID(id kv.TokenID) string { return hex.EncodeToString(id[:]) }

// ToTokenID is the inverse of [FromTokenID].
func ToTokenID(text string) (id kv.TokenID, err error) {
	b, err := hex.DecodeString(text)
	if err != nil || len(b) != len(id) {
		return id, kv.Errorf(kv.InvalidArgument, "invalid sha256: must be 64 hexadecimal digits")
	}
	return kv.TokenID(b), nil
}

// Tokens is a list of access tokens.
type Tokens struct {
	Tokens []Token `json:"tokens"`
	Header
}

// FromTokens returns the JSON form of a list of tokens.
func FromTokens(all []kv.AccessToken, h kv.Header) Tokens {
	out := Tokens{Tokens: make([]Token, len(all)), Header: FromHeader(h)}
	for i := range all {
		out.Tokens[i] = FromToken(&all[i], h.Time)
	}
	return out
}

// NewToken is an access token to create.
type NewToken struct {
	Name        string       `json:"name,omitempty" input:"zero" doc:"Unique name; may be empty."`
	Roles       []string     `json:"roles,omitempty" doc:"Names of roles; also root, concord:cluster, concord:auth, concord:backup and concord:telemetry."`
	Permissions []Permission `json:"permissions,omitempty" doc:"Additional permissions."`
	TTLMillis   int64        `json:"ttl_ms,omitempty" input:"zero" doc:"The lifetime; 0 means that it does not expire."`
	SHA256      string       `json:"sha256,omitempty" doc:"SHA-256 of the secret, 64 hexadecimal digits. A secret consists of \"sk_concord_\", 43 random letters and digits and a checksum. If sha256 is missing, the member creates a secret."`
	Machine     string       `json:"machine,omitempty" doc:"Must be missing: only the cluster creates the root token of a machine."`
}

// FromNewToken converts the request for a new access token to its JSON form.
func FromNewToken(t *kv.NewAccessToken) NewToken {
	return NewToken{
		Name: t.Name, Roles: t.Roles, Permissions: fromPermissions(t.Permissions),
		TTLMillis: int64(kv.Time(0).Add(t.TTL)), SHA256: FromTokenID(t.ID), Machine: t.Machine,
	}
}

// ToNewToken is the inverse of [FromNewToken], except that it does not set the ID.
func ToNewToken(t *NewToken) (out kv.NewAccessToken, err error) {
	if t.TTLMillis < 0 || t.TTLMillis > math.MaxInt64/int64(time.Millisecond) {
		return out, kv.Errorf(kv.InvalidArgument, "invalid ttl_ms %d: must be positive, or 0 for a token that does not expire", t.TTLMillis)
	}
	out = kv.NewAccessToken{Name: t.Name, Roles: t.Roles, TTL: duration(t.TTLMillis), Machine: t.Machine}
	out.Permissions, err = toPermissions(t.Permissions)
	return out, err
}

// CreatedToken is a new access token.
type CreatedToken struct {
	Token  Token  `json:"token"`
	Secret string `json:"secret,omitempty" doc:"The secret. No other response contains it. Missing if the request had sha256."`
	Header
}

// RevokedToken identifies an access token that a request has revoked.
type RevokedToken struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	Header
}
