// Package fakeissuer imitates an OpenID Connect issuer that signs any claims, also wrong ones.
package fakeissuer

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// Issuer is a fake OpenID Connect issuer on the loopback interface.
//   - The token endpoint returns the request's authorization code as the ID token.
//   - /github responds like the token endpoint of GitHub Actions.
//   - /auth logs in the user alice without asking for credentials.
//   - /sign signs the claims in the request.
type Issuer struct {
	*httptest.Server
	// Down makes all requests fail.
	Down        atomic.Bool
	KeyRequests atomic.Int64
	key         atomic.Pointer[jose.JSONWebKey]
}

// Claims is the payload of a JWT.
type Claims = map[string]any

// Start starts a fake OpenID Connect issuer on a local HTTP server. The caller must close it.
func Start() *Issuer {
	i := new(Issuer)
	i.ReplaceKey()
	i.Server = httptest.NewUnstartedServer(http.HandlerFunc(i.serve))
	i.Server.Start()
	return i
}

func (i *Issuer) serve(w http.ResponseWriter, r *http.Request) {
	var body any
	self := i.URL
	if r.TLS != nil { // the manual reaches it under several names
		self = "https://" + r.Host
	}
	switch {
	case i.Down.Load():
		http.Error(w, "down", http.StatusBadGateway)
		return
	case r.URL.Path == "/keys":
		i.KeyRequests.Add(1)
		body = Claims{"keys": []any{Claims{"kty": "future"}, i.key.Load().Public()}}
	case r.URL.Path == "/auth":
		code := i.Sign(Claims{
			"iss": self, "aud": r.FormValue("client_id"), "nonce": r.FormValue("nonce"),
			"sub": "u1042", "email": "alice@example.com", "groups": []string{"developers"},
		})
		http.Redirect(w, r, r.FormValue("redirect_uri")+"?state="+r.FormValue("state")+"&code="+code, http.StatusFound)
		return
	case r.URL.Path == "/sign":
		claims := Claims{"iss": self}
		_ = json.NewDecoder(r.Body).Decode(&claims)
		fmt.Fprintln(w, i.Sign(claims))
		return
	case r.URL.Path == "/token":
		body = Claims{"access_token": "unused", "id_token": r.FormValue("code")}
	case r.URL.Path == "/github" && r.Header.Get("Authorization") == "Bearer runner":
		body = Claims{"value": i.Sign(Claims{"aud": r.FormValue("audience"), "run_id": "7"})}
	default:
		body = Claims{"issuer": self, "jwks_uri": self + "/keys", "authorization_endpoint": self + "/auth", "token_endpoint": self + "/token"}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(body)
}

// ReplaceKey withdraws the signing key, and publishes a new one.
func (i *Issuer) ReplaceKey() {
	_, key, _ := ed25519.GenerateKey(nil)
	i.key.Store(&jose.JSONWebKey{Key: key, KeyID: rand.Text()})
}

// Sign returns a JWT that is valid for an hour, with the subject "web" and the audience "concord".
// The given claims override these defaults.
func (i *Issuer) Sign(changes Claims) string {
	signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: i.key.Load()}, nil)
	claims := Claims{"iss": i.URL, "aud": "concord", "sub": "web", "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(claims, changes)
	text, _ := jwt.Signed(signer).Claims(claims).Serialize()
	return text
}
