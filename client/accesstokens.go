package client

import (
	"context"
	"encoding/hex"
	"net/http"
	"time"

	"github.com/concord-kv/concord/kv"
)

var _ kv.AccessTokenStore = (*Client)(nil)

// The following types are JSON objects of Concord's HTTP API, see api/openapi.yaml. The
// client sends keys as base64. The server returns keys as text if they are valid UTF-8.

type jsonHeader struct {
	Revision   kv.Revision `json:"revision"`
	TimeMillis kv.Time     `json:"time_ms"`
}

func (h jsonHeader) header() kv.Header { return kv.Header{Revision: h.Revision, Time: h.TimeMillis} }

type jsonPermission struct {
	Access    string  `json:"access"`
	Key       *string `json:"key,omitempty"`
	KeyBase64 []byte  `json:"key_base64,omitempty"`
	End       *string `json:"end,omitempty"`
	EndBase64 []byte  `json:"end_base64,omitempty"`
}

func toJSONPermission(p kv.Permission) (jsonPermission, error) {
	if p.Access > kv.ReadWriteAccess {
		return jsonPermission{}, kv.Errorf(kv.InvalidArgument, "invalid access %d: must be read, write or both", p.Access)
	}
	return jsonPermission{Access: p.Access.String(), KeyBase64: p.Key, EndBase64: p.End}, nil
}

func (w *jsonPermission) permission() kv.Permission {
	p := kv.Permission{Key: w.KeyBase64, End: w.EndBase64}
	if w.Key != nil {
		p.Key = []byte(*w.Key)
	}
	if w.End != nil {
		p.End = []byte(*w.End)
	}
	for a := kv.ReadAccess; a <= kv.ReadWriteAccess; a++ {
		if a.String() == w.Access {
			p.Access = a
		}
	}
	return p
}

type jsonToken struct {
	SHA256      string           `json:"sha256"`
	Name        string           `json:"name"`
	Roles       []string         `json:"roles"`
	Permissions []jsonPermission `json:"permissions"`
	AgeMillis   kv.Time          `json:"age_ms"`
	LeftMillis  *kv.Time         `json:"left_ms"`
	LastUsed    string           `json:"last_used"`
}

// token converts a JSON access token. now is the cluster time in the response that contained it.
func (w *jsonToken) token(now kv.Time) (kv.AccessToken, error) {
	t := kv.AccessToken{Name: w.Name, Roles: w.Roles, Created: now - w.AgeMillis}
	if id, err := hex.DecodeString(w.SHA256); err != nil || copy(t.ID[:], id) != len(t.ID) || len(id) != len(t.ID) {
		return t, kv.Errorf(kv.Unsupported, "the response contains no valid token ID; the member has an incompatible version: %w", kv.ErrUnsupported)
	}
	for i := range w.Permissions {
		t.Permissions = append(t.Permissions, w.Permissions[i].permission())
	}
	if w.LeftMillis != nil {
		t.Expires = now + *w.LeftMillis
	}
	if at, err := time.Parse(time.RFC3339, w.LastUsed); err == nil { // otherwise it was never used
		t.LastUsed = at
	}
	return t, nil
}

const tokensPath = "/v1/auth/tokens"

func hexID(id kv.TokenID) string { return hex.EncodeToString(id[:]) }

// CreateToken implements [kv.AccessTokenStore]. If the outcome of a call is unknown, repeat it with
// the same ID. The error [kv.ErrTokenExists] then means that the first call created the token.
func (c *Client) CreateToken(ctx context.Context, t kv.NewAccessToken) (kv.AccessToken, kv.Header, error) {
	request := struct {
		Name        string           `json:"name,omitempty"`
		Roles       []string         `json:"roles,omitempty"`
		Permissions []jsonPermission `json:"permissions,omitempty"`
		TTLMillis   kv.Time          `json:"ttl_ms,omitempty"`
		SHA256      string           `json:"sha256"`
	}{t.Name, t.Roles, nil, kv.Time(0).Add(t.TTL), hexID(t.ID)}
	switch {
	case t.TTL < 0:
		return kv.AccessToken{}, kv.Header{}, kv.ErrInvalidTTL
	case t.TTL > kv.MaxTTL:
		return kv.AccessToken{}, kv.Header{}, kv.ErrTTLTooLarge
	}
	for _, p := range t.Permissions {
		if len(p.Key) == 0 {
			return kv.AccessToken{}, kv.Header{}, kv.ErrInvalidAuthManagement
		}
		w, err := toJSONPermission(p)
		if err != nil {
			return kv.AccessToken{}, kv.Header{}, err
		}
		request.Permissions = append(request.Permissions, w)
	}
	var made struct {
		Token jsonToken `json:"token"`
		jsonHeader
	}
	if err := c.CallHTTP(ctx, http.MethodPost, tokensPath, request, &made); err != nil {
		return kv.AccessToken{}, kv.Header{}, err
	}
	token, err := made.Token.token(made.TimeMillis)
	return token, made.header(), err
}

func (c *Client) AccessTokens(ctx context.Context) ([]kv.AccessToken, kv.Header, error) {
	var list struct {
		Tokens []jsonToken `json:"tokens"`
		jsonHeader
	}
	if err := c.CallHTTP(ctx, http.MethodGet, tokensPath, nil, &list); err != nil {
		return nil, kv.Header{}, err
	}
	all := make([]kv.AccessToken, len(list.Tokens))
	for i := range list.Tokens {
		var err error
		if all[i], err = list.Tokens[i].token(list.TimeMillis); err != nil {
			return nil, kv.Header{}, err
		}
	}
	return all, list.header(), nil
}

func (c *Client) RevokeAccessToken(ctx context.Context, id kv.TokenID) (kv.Header, error) {
	var gone jsonHeader
	err := c.CallHTTP(ctx, http.MethodDelete, tokensPath+"/"+hexID(id), nil, &gone)
	return gone.header(), err
}

func (c *Client) Can(ctx context.Context, q kv.AccessQuery) (kv.AccessDecision, error) {
	if len(q.Key) == 0 {
		return kv.AccessDecision{}, kv.ErrEmptyKey
	}
	keys, err := toJSONPermission(kv.Permission{Access: q.Access, Key: q.Key, End: q.End})
	if err != nil {
		return kv.AccessDecision{}, err
	}
	request := struct {
		Who string `json:"who"`
		jsonPermission
	}{"user:" + q.User, keys}
	if q.User == "" {
		request.Who = "token:" + hexID(q.Token)
	}
	var answer struct {
		Allowed bool   `json:"allowed"`
		Because string `json:"because"`
		Rules   []struct {
			Role string `json:"role"`
			jsonPermission
		} `json:"rules"`
		Missing *jsonPermission `json:"missing"`
		jsonHeader
	}
	if err := c.CallHTTP(ctx, http.MethodPost, "/v1/auth/can", request, &answer); err != nil {
		return kv.AccessDecision{}, err
	}
	v := kv.AccessDecision{Header: answer.header(), Allowed: answer.Allowed, Because: kv.ReasonUnknownCaller}
	for b := kv.ReasonAuthDisabled; b <= kv.ReasonUnknownCaller; b++ {
		if b.String() == answer.Because {
			v.Because = b
		}
	}
	for i := range answer.Rules {
		v.Rules = append(v.Rules, kv.Rule{Role: answer.Rules[i].Role, Permission: answer.Rules[i].permission()})
	}
	if answer.Missing != nil {
		missing := answer.Missing.permission()
		v.Missing, v.MissingAccess = missing.Key, missing.Access
	}
	return v, nil
}
