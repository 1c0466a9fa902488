package adminapi

import (
	"context"
	hexadecimal "encoding/hex"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/kv"
)

// Token is an access token, without its secret.
type Token struct {
	// ID is the first 16 hexadecimal digits of the secret's SHA-256.
	ID          string       `json:"id"`
	SHA256      string       `json:"sha256"` // complete SHA-256
	Name        string       `json:"name"`
	Roles       []string     `json:"roles"`
	Permissions []Permission `json:"permissions"`
	// AgeMillis is the age of the token, and LeftMillis the time until it expires, in
	// cluster time. LeftMillis is null if the token does not expire.
	AgeMillis  int64  `json:"age_ms"`
	LeftMillis *int64 `json:"left_ms"`
	// LastUsed is the time at which this member last accepted the token, rounded down to
	// the hour (RFC 3339). It is empty if there was no use since the start of the member.
	LastUsed string `json:"last_used"`
}

// Header contains the revision and the cluster time of the state that a
// response describes.
type Header struct {
	Revision   int64 `json:"revision"`
	TimeMillis int64 `json:"time_ms"` // cluster time
}

func fromHeader(h kv.Header) Header { return Header{int64(h.Revision), int64(h.Time)} }

// Tokens is the response of GET /v1/auth/tokens.
type Tokens struct {
	Tokens []Token `json:"tokens"`
	Header
}

// Keys selects one key, a range or a prefix. Keys that are not valid UTF-8 use the fields
// with the suffix _base64. If End is one zero byte, the range contains all keys from Key
// on.
type Keys struct {
	Key          *string `json:"key,omitempty"`
	KeyBase64    string  `json:"key_base64,omitempty"`
	End          *string `json:"end,omitempty"`
	EndBase64    string  `json:"end_base64,omitempty"`
	Prefix       *string `json:"prefix,omitempty"`
	PrefixBase64 string  `json:"prefix_base64,omitempty"`
}

// Permission allows access to keys: read, write or readwrite.
type Permission struct {
	Access string `json:"access"`
	Keys
}

// NewToken is the request of POST /v1/auth/tokens.
type NewToken struct {
	Name        string       `json:"name,omitempty"`
	Roles       []string     `json:"roles,omitempty"`
	Permissions []Permission `json:"permissions,omitempty"`
	// TTLMillis is the lifetime of the token in cluster time; 0 means unlimited.
	TTLMillis int64 `json:"ttl_ms,omitempty"`
	// SHA256 is the hexadecimal SHA-256 of a secret that the client chose. If it is
	// empty, the member creates a secret.
	SHA256 string `json:"sha256,omitempty"`
}

// CreatedToken is the response of POST /v1/auth/tokens.
type CreatedToken struct {
	Token Token `json:"token"`
	// Secret is the new secret if the member created it. The member does not store it,
	// so this response is the only one that contains it.
	Secret string `json:"secret,omitempty"`
	Header
}

// RevokedToken is the response of DELETE /v1/auth/tokens/{name}.
type RevokedToken struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	Header
}

// AccessQuestion is the request of POST /v1/auth/can.
type AccessQuestion struct {
	// Who is the user or access token to check: a user name, or a token's ID, SHA-256 or name. If the
	// text is ambiguous, it needs the prefix "user:" or "token:".
	Who    string `json:"who"`
	Access string `json:"access"`
	Keys
}

// Rule is a permission and the role that contains it.
type Rule struct {
	Role string `json:"role"` // empty for a permission of the token itself
	Permission
}

// AccessResult is the response of POST /v1/auth/can.
type AccessResult struct {
	Allowed bool `json:"allowed"`
	// Because is a text that explains why access is allowed or denied. The field Rules lists the
	// permissions that allow the access. A key range can need several permissions.
	Because string `json:"because"`
	Rules   []Rule `json:"rules"`
	// Missing describes the first key that the user may not access, and the type of access that is
	// denied.
	Missing *Permission `json:"missing"`
	Header
}

// tokens serves the routes for access tokens.
type tokens struct{ caps kv.Capabilities }

// TokenRoutes returns the routes that manage access tokens and check permissions. If the
// member does not support access tokens, the routes return an error with the code
// [kv.Unsupported].
func TokenRoutes(caps kv.Capabilities) []httpapi.Route {
	t := &tokens{caps}
	return []httpapi.Route{
		// Every caller may list its own token and check its own access. If a request concerns
		// another token or user, the member checks that the caller has the necessary right.
		route(http.MethodGet, "/v1/auth/tokens", kv.AnyUser, httpapi.JSON(t.list)),
		route(http.MethodPost, "/v1/auth/tokens", kv.ManageAuth, httpapi.JSON(t.create)),
		route(http.MethodDelete, "/v1/auth/tokens/{name}", kv.ManageAuth, httpapi.JSON(t.revoke)),
		route(http.MethodPost, "/v1/auth/can", kv.AnyUser, httpapi.JSON(t.can)),
	}
}

func (t *tokens) list(ctx context.Context, _ *noBody) (out Tokens, err error) {
	store, err := supported(t.caps.AccessTokens)
	if err != nil {
		return out, err
	}
	all, h, err := store.AccessTokens(ctx)
	out.Tokens, out.Header = []Token{}, fromHeader(h)
	for i := range all {
		out.Tokens = append(out.Tokens, fromToken(&all[i], h.Time))
	}
	return out, err
}

func (t *tokens) create(ctx context.Context, r *NewToken) (out CreatedToken, err error) {
	store, err := supported(t.caps.AccessTokens)
	if err != nil {
		return out, err
	}
	if r.TTLMillis < 0 || r.TTLMillis > math.MaxInt64/int64(time.Millisecond) {
		return out, kv.Errorf(kv.InvalidArgument, "invalid ttl_ms %d: must be positive, or 0 for a token that does not expire", r.TTLMillis)
	}
	made := kv.NewAccessToken{Name: r.Name, Roles: r.Roles, TTL: time.Duration(r.TTLMillis) * time.Millisecond}
	for i := range r.Permissions {
		p, err := r.Permissions[i].permission()
		if err != nil {
			return out, err
		}
		made.Permissions = append(made.Permissions, p)
	}
	if r.SHA256 != "" {
		made.ID, err = parseID(r.SHA256)
	} else {
		out.Secret = kv.NewSecretToken()
		made.ID, err = kv.ParseSecretToken(out.Secret)
	}
	if err != nil {
		return CreatedToken{}, err
	}
	token, h, err := store.CreateToken(ctx, made)
	if err != nil {
		return CreatedToken{}, err
	}
	out.Token, out.Header = fromToken(&token, h.Time), fromHeader(h)
	return out, nil
}

// tokenRef is a request with the ID, SHA-256 or name of an access token in its URL
// path.
type tokenRef struct{ name string }

func (w *tokenRef) SetName(name string) { w.name = name }

func (t *tokens) revoke(ctx context.Context, w *tokenRef) (out RevokedToken, err error) {
	store, err := supported(t.caps.AccessTokens)
	if err != nil {
		return out, err
	}
	found, err := findToken(ctx, store, w.name)
	if err != nil {
		return out, err
	}
	h, err := store.RevokeAccessToken(ctx, found.ID)
	return RevokedToken{found.ID.String(), found.Name, fromHeader(h)}, err
}

// errSecretAsName is the error for a request that contains the secret of an access token instead of
// the token's name. Such a request is rejected because names are written to the log.
var errSecretAsName = &kv.Error{Code: kv.InvalidArgument, Message: "the secret of an access token cannot be used as its name"}

func rejectSecret() error {
	return kv.WithNextStep(errSecretAsName, "use the ID or name of the token; revoke the token if other people can read this command or request")
}

// findToken returns the access token whose ID, SHA-256 or name is the given text. It searches the
// IDs first, because a user could otherwise hide a token by using its ID as the name of another
// token.
func findToken(ctx context.Context, store kv.AccessTokenStore, text string) (found kv.AccessToken, err error) {
	if strings.HasPrefix(text, kv.TokenPrefix) {
		return found, rejectSecret()
	}
	all, _, err := store.AccessTokens(ctx)
	if err != nil {
		return found, err
	}
	at := slices.IndexFunc(all, func(t kv.AccessToken) bool {
		return strings.EqualFold(t.ID.String(), text) || strings.EqualFold(hexadecimal.EncodeToString(t.ID[:]), text)
	})
	if at < 0 && text != "" {
		at = slices.IndexFunc(all, func(t kv.AccessToken) bool { return t.Name == text })
	}
	if at < 0 {
		return found, fmt.Errorf("%w: %s", kv.ErrTokenNotFound, text)
	}
	return all[at], nil
}

func parseID(text string) (id kv.TokenID, err error) {
	if strings.HasPrefix(text, kv.TokenPrefix) {
		return id, rejectSecret()
	}
	if n, err := hexadecimal.Decode(id[:], []byte(text[:min(len(text), 2*len(id))])); err != nil || n != len(id) || len(text) != 2*len(id) {
		return id, kv.Errorf(kv.InvalidArgument, "invalid sha256: must be 64 hexadecimal digits")
	}
	return id, nil
}

func (t *tokens) can(ctx context.Context, r *AccessQuestion) (out AccessResult, err error) {
	store, err := supported(t.caps.AccessTokens)
	if err != nil {
		return out, err
	}
	q := kv.AccessQuery{}
	if q.Access, err = parseAccess(r.Access); err != nil {
		return out, err
	}
	if q.Key, q.End, err = r.keys(); err != nil {
		return out, err
	}
	if err := t.resolveSubject(ctx, store, r.Who, &q); err != nil {
		return out, err
	}
	v, err := store.Can(ctx, q)
	if err != nil {
		return out, err
	}
	return fromVerdict(&v), nil
}

func (t *tokens) resolveSubject(ctx context.Context, store kv.AccessTokenStore, who string, q *kv.AccessQuery) error {
	if name, ok := strings.CutPrefix(who, "user:"); ok {
		q.User = name
		return nil
	}
	name, isToken := strings.CutPrefix(who, "token:")
	if name == "" {
		return kv.Errorf(kv.InvalidArgument, "the field \"who\" is empty: set it to a user name, or to the ID or name of an access token")
	}
	token, err := findToken(ctx, store, name)
	switch {
	case err == nil:
		q.Token = token.ID
		if isToken || !t.isUser(ctx, name) {
			return nil
		}
		return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "a user and an access token have the same name %s", name), "write user:"+name+" or token:"+name)
	case isToken && errors.Is(err, kv.ErrTokenNotFound):
		if id, bad := parseID(name); bad == nil {
			q.Token = id // the token may be revoked or not exist yet, or the caller may not see it
			return nil
		}
		return err
	case isToken, errors.Is(err, errSecretAsName):
		return err
	case errors.Is(err, kv.ErrTokenNotFound) || kv.CodeOf(err) == kv.PermissionDenied: // a user without the right to list tokens may ask for itself
		q.User = name
		return nil
	}
	return err
}

func (t *tokens) isUser(ctx context.Context, name string) bool {
	if t.caps.Auth == nil {
		return false
	}
	_, _, err := t.caps.Auth.User(ctx, name)
	return err == nil
}

// keys returns the range of keys that k selects.
func (k *Keys) keys() (key, end []byte, err error) {
	if key, err = httpapi.BytesOf("key", k.Key, k.KeyBase64); err != nil {
		return nil, nil, err
	}
	if end, err = httpapi.BytesOf("end", k.End, k.EndBase64); err != nil {
		return nil, nil, err
	}
	prefix, err := httpapi.BytesOf("prefix", k.Prefix, k.PrefixBase64)
	if err != nil {
		return nil, nil, err
	}
	switch {
	case prefix != nil && (key != nil || end != nil):
		return nil, nil, kv.Errorf(kv.InvalidArgument, "the field \"prefix\" cannot be combined with the field \"key\" or \"end\"")
	case prefix != nil && len(prefix) == 0:
		return []byte{0}, []byte{0}, nil // all keys
	case prefix != nil:
		return prefix, kv.Prefix(prefix), nil
	case len(key) == 0:
		return nil, nil, kv.Errorf(kv.InvalidArgument, "missing key: set key, key and end, or prefix")
	}
	return key, end, nil
}

// KeysOf returns the JSON form of the range from key to end.
func KeysOf(key, end []byte) (k Keys) {
	k.Key, k.KeyBase64 = httpapi.TextOf(key)
	if len(end) > 0 {
		k.End, k.EndBase64 = httpapi.TextOf(end)
	}
	return k
}

// Bytes returns the range that k selects: from key to end, as in [kv.Range].
func (k *Keys) Bytes() (key, end []byte, err error) { return k.keys() }

func parseAccess(text string) (a kv.Access, err error) {
	for a = kv.ReadAccess; a <= kv.ReadWriteAccess; a++ {
		if a.String() == text {
			return a, nil
		}
	}
	return a, kv.Errorf(kv.InvalidArgument, "invalid access %q: must be read, write or readwrite", text)
}

func (p *Permission) permission() (out kv.Permission, err error) {
	if out.Access, err = parseAccess(p.Access); err == nil {
		out.Key, out.End, err = p.keys()
	}
	return out, err
}

func fromPermission(p *kv.Permission) Permission {
	return Permission{p.Access.String(), KeysOf(p.Key, p.End)}
}

func fromToken(t *kv.AccessToken, now kv.Time) Token {
	out := Token{
		ID: t.ID.String(), SHA256: hexadecimal.EncodeToString(t.ID[:]), Name: t.Name, Roles: append([]string{}, t.Roles...), Permissions: []Permission{},
		AgeMillis: max(0, now.Sub(t.Created).Milliseconds()),
	}
	for i := range t.Permissions {
		out.Permissions = append(out.Permissions, fromPermission(&t.Permissions[i]))
	}
	if t.Expires != 0 {
		left := max(0, t.Expires.Sub(now).Milliseconds())
		out.LeftMillis = &left
	}
	if !t.LastUsed.IsZero() {
		out.LastUsed = t.LastUsed.UTC().Format(time.RFC3339)
	}
	return out
}

func fromVerdict(v *kv.AccessDecision) AccessResult {
	out := AccessResult{Allowed: v.Allowed, Because: v.Because.String(), Rules: []Rule{}, Header: fromHeader(v.Header)}
	for i := range v.Rules {
		out.Rules = append(out.Rules, Rule{v.Rules[i].Role, fromPermission(&v.Rules[i].Permission)})
	}
	if v.Because == kv.ReasonNoPermission {
		out.Missing = &Permission{v.MissingAccess.String(), KeysOf(v.Missing, nil)}
	}
	return out
}
