package gate

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"errors"
	"fmt"
	"math"
	"os"
	"sync"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

// jwtTTL is the default TTL of a JSON Web Token.
const jwtTTL = 5 * time.Minute

// jwtTokens issues and verifies JSON Web Tokens (RFC 7519) with etcd's claims:
// username, revision (the auth revision at the login) and exp. Members do not store
// these tokens: every member with the key can verify them.
type jwtTokens struct {
	// Set by newJWTTokens, then read only.
	method jwt.SigningMethod
	sign   any // private key; nil if this member only verifies tokens
	verify any
	ttl    time.Duration
	now    func() time.Time
	parser *jwt.Parser

	// Safe for concurrent use.
	verified verifiedTokens
}

// newJWTTokens parses the options of etcd's --auth-token=jwt: sign-method,
// pub-key, priv-key and ttl. The keys are PEM files. For HS… methods, the
// priv-key file contains the secret.
func newJWTTokens(options map[string]string, now func() time.Time) (*jwtTokens, error) {
	t := &jwtTokens{ttl: jwtTTL, now: now}
	for name := range options {
		switch name {
		case "sign-method", "pub-key", "priv-key", "ttl":
		default:
			return nil, fmt.Errorf("unknown option %q: use sign-method, pub-key, priv-key and ttl", name)
		}
	}
	if text := options["ttl"]; text != "" {
		var err error
		if t.ttl, err = duration.Parse(text); err != nil {
			return nil, fmt.Errorf("invalid ttl %q: use a duration such as 10m", text)
		}
	}
	// "none" is a signing method, too, but has no key.
	t.method = jwt.GetSigningMethod(options["sign-method"])
	if t.method == nil {
		return nil, fmt.Errorf("unknown sign-method %q: use RS256, PS256, ES256 or HS256 (also with 384 or 512), or EdDSA",
			options["sign-method"])
	}
	private, err := readKeyFile(options["priv-key"])
	if err != nil {
		return nil, err
	}
	public, err := readKeyFile(options["pub-key"])
	if err != nil {
		return nil, err
	}
	if t.sign, t.verify, err = keysFor(t.method, private, public); err != nil {
		return nil, err
	}
	t.parser = jwt.NewParser(jwt.WithValidMethods([]string{t.method.Alg()}), jwt.WithTimeFunc(now))
	return t, nil
}

func readKeyFile(path string) ([]byte, error) {
	if path == "" {
		return nil, nil
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read key: %w", err)
	}
	return data, nil
}

// keysFor parses the keys for a signing method, and returns an error if they are not a
// pair. Either private or public may be empty.
func keysFor(method jwt.SigningMethod, private, public []byte) (sign, verify any, err error) {
	switch method.(type) {
	case *jwt.SigningMethodHMAC:
		if len(private) == 0 {
			return nil, nil, errors.New("priv-key is missing: set it to the file that contains the secret")
		}
		return private, private, nil
	case *jwt.SigningMethodRSA, *jwt.SigningMethodRSAPSS:
		return keyParser[*rsa.PrivateKey, *rsa.PublicKey]{
			jwt.ParseRSAPrivateKeyFromPEM, jwt.ParseRSAPublicKeyFromPEM,
			func(k *rsa.PrivateKey) *rsa.PublicKey { return &k.PublicKey },
		}.parse(private, public)
	case *jwt.SigningMethodECDSA:
		return keyParser[*ecdsa.PrivateKey, *ecdsa.PublicKey]{
			jwt.ParseECPrivateKeyFromPEM, jwt.ParseECPublicKeyFromPEM,
			func(k *ecdsa.PrivateKey) *ecdsa.PublicKey { return &k.PublicKey },
		}.parse(private, public)
	case *jwt.SigningMethodEd25519:
		return keyParser[ed25519.PrivateKey, ed25519.PublicKey]{
			parseEdPrivate, parseEdPublic,
			func(k ed25519.PrivateKey) ed25519.PublicKey { return k.Public().(ed25519.PublicKey) },
		}.parse(private, public)
	}
	return nil, nil, fmt.Errorf("invalid sign-method %s: it does not sign tokens", method.Alg())
}

type keyParser[S any, V interface{ Equal(crypto.PublicKey) bool }] struct {
	private func(pem []byte) (S, error)
	public  func(pem []byte) (V, error)
	other   func(S) V
}

// parse parses a private key, its public key, or both, and returns the keys for signing
// and verifying tokens.
func (k keyParser[S, V]) parse(private, public []byte) (sign, verify any, err error) {
	var own V
	if len(private) > 0 {
		key, err := k.private(private)
		if err != nil {
			return nil, nil, fmt.Errorf("priv-key: %w", err)
		}
		own = k.other(key)
		sign, verify = key, own
	}
	if len(public) > 0 {
		key, err := k.public(public)
		switch {
		case err != nil:
			return nil, nil, fmt.Errorf("pub-key: %w", err)
		case sign != nil && !own.Equal(key):
			return nil, nil, errors.New("pub-key is not the public key of priv-key")
		}
		verify = key
	}
	if verify == nil {
		return nil, nil, errors.New("pub-key and priv-key are missing: set at least one")
	}
	return sign, verify, nil
}

func parseEdPrivate(pem []byte) (ed25519.PrivateKey, error) {
	key, err := jwt.ParseEdPrivateKeyFromPEM(pem)
	if err != nil {
		return nil, err
	}
	return key.(ed25519.PrivateKey), nil // checked by the parser
}

func parseEdPublic(pem []byte) (ed25519.PublicKey, error) {
	key, err := jwt.ParseEdPublicKeyFromPEM(pem)
	if err != nil {
		return nil, err
	}
	return key.(ed25519.PublicKey), nil // checked by the parser
}

// issue returns a token that contains the name of a user and an auth revision.
func (t *jwtTokens) issue(user string, revision uint64) (string, error) {
	if t.sign == nil {
		return "", errVerifyOnly
	}
	return jwt.NewWithClaims(t.method, jwt.MapClaims{
		"username": user, "revision": revision, "exp": t.now().Add(t.ttl).Unix(),
	}).SignedString(t.sign)
}

// lookup verifies a token and returns the user and the auth revision that it contains.
func (t *jwtTokens) lookup(token string) (user string, revision uint64, ok bool) {
	now := t.now()
	if r, ok := t.verified.get(token); ok && now.Before(r.expires) {
		return r.user, r.revision, true
	}
	if deepjson.IsDeepJWT(token) {
		return "", 0, false
	}
	parsed, err := t.parser.Parse(token, func(*jwt.Token) (any, error) { return t.verify, nil })
	if err != nil {
		return "", 0, false
	}
	claims, _ := parsed.Claims.(jwt.MapClaims)
	user, named := claims["username"].(string)
	number, numbered := claims["revision"].(float64)
	if !named || !numbered || !(number >= 0 && number < math.MaxInt64) {
		return "", 0, false
	}
	r := verifiedToken{user: user, revision: uint64(number), expires: now.Add(jwtTTL)}
	if exp, err := claims.GetExpirationTime(); err == nil && exp != nil && exp.Before(r.expires) {
		r.expires = exp.Time
	}
	t.verified.put(token, r, now)
	return r.user, r.revision, true
}

const maxVerified = 4096

// verifiedTokens is a cache of tokens with a valid signature. Clients send the same
// token with every call, and its verification takes up to 100 µs.
type verifiedTokens struct {
	mu     sync.RWMutex
	tokens map[string]verifiedToken
}

type verifiedToken struct {
	user     string
	revision uint64
	expires  time.Time
}

func (r *verifiedTokens) get(token string) (verifiedToken, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	known, ok := r.tokens[token]
	return known, ok
}

// put adds a token to the cache. If the cache is full, it first removes the expired
// tokens or, if there are none, all tokens.
func (r *verifiedTokens) put(token string, known verifiedToken, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.tokens == nil {
		r.tokens = map[string]verifiedToken{}
	}
	if len(r.tokens) >= maxVerified {
		for t, known := range r.tokens {
			if !now.Before(known.expires) {
				delete(r.tokens, t)
			}
		}
		if len(r.tokens) >= maxVerified {
			clear(r.tokens)
		}
	}
	r.tokens[token] = known
}

// errVerifyOnly is etcd's error for a login on a member that has only the public key
// for tokens.
var errVerifyOnly = kv.Errorf(kv.Internal, "auth: token signing attempted with verify-only key")
