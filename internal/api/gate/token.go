package gate

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// SimpleTokenTTL is how long a simple token remains valid after its last renewal. It is
// etcd's default.
const SimpleTokenTTL = 300 * time.Second

// Tokens configures the login tokens that [Gate.Login] issues. The zero value means
// simple tokens with the default TTL. [ParseTokens] returns other configurations.
type Tokens struct {
	jwt *jwtTokens    // nil for simple tokens
	ttl time.Duration // TTL of simple tokens; 0 means [SimpleTokenTTL]
}

// ParseTokens parses the value of etcd's --auth-token: "simple", "" or "jwt" with
// options, such as jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=10m. The
// parameter ttl is the TTL of simple tokens; 0 means [SimpleTokenTTL].
func ParseTokens(spec string, ttl time.Duration) (t Tokens, err error) {
	if ttl < 0 {
		return t, kv.Errorf(kv.InvalidArgument, "invalid token TTL %v: must not be negative", ttl)
	}
	t.ttl = ttl
	kind, rest, _ := strings.Cut(spec, ",")
	options := map[string]string{}
	for _, option := range strings.Split(rest, ",") {
		name, value, ok := strings.Cut(option, "=")
		if _, twice := options[name]; rest != "" && (!ok || name == "" || twice) {
			return t, kv.Errorf(kv.InvalidArgument,
				"invalid auth token option %q: must have the form NAME=VALUE, and each NAME can be set only once", option)
		}
		options[name] = value
	}
	delete(options, "")
	switch kind {
	case "", "simple":
		return t, nil
	case "jwt":
		if t.jwt, err = newJWTTokens(options, time.Now); err != nil {
			return t, kv.Errorf(kv.InvalidArgument, "auth token jwt: %w", err)
		}
		return t, nil
	}
	return t, kv.Errorf(kv.InvalidArgument, "unknown auth token type %q: use simple or jwt", kind)
}

// issueToken returns a new login token for c. It returns [kv.ErrAuthOldRevision] if
// users have changed since the password of c was checked.
func (g *Gate) issueToken(ctx context.Context, c kv.Caller) (string, kv.Header, error) {
	status, t := g.cfg.Cluster.Status(), &g.cfg.Tokens
	if t.jwt != nil {
		token, err := t.jwt.issue(c.User, c.AuthRevision)
		return token, kv.Header{Revision: status.Revision, Time: status.Time}, err
	}
	ttl := t.ttl
	if ttl == 0 {
		ttl = SimpleTokenTTL
	}
	// As in etcd, the token ends with the applied log index. Another member can thus see that the
	// token is newer than its own state; see mayBeNewer.
	token := fmt.Sprintf("%s.%d", randomLetters(simpleLetters), status.Applied)
	h, err := g.auth.AddToken(ctx, kv.LoginToken{ID: sha256.Sum256([]byte(token)), Caller: c, TTL: ttl})
	return token, h, err
}

// KeepLogin prevents a login token from expiring while its request waits. Each use extends such a
// token, so KeepLogin authenticates with it regularly until ctx ends. Other kinds of credentials
// cannot be extended.
func (g *Gate) KeepLogin(ctx context.Context, c Credentials) {
	if g.auth == nil || !c.HasToken || strings.HasPrefix(c.Token, kv.TokenPrefix) {
		return
	}
	go func() {
		// Use the login token eight times per TTL to keep it from expiring. Several uses then fall
		// into the second half of the TTL, the only time when a use extends the token.
		for retry.Sleep(ctx, cmp.Or(g.cfg.Tokens.ttl, SimpleTokenTTL)/8) {
			// Ignore the error: if the token is invalid, the next store call of the request fails
			// anyway.
			_, _ = g.caller(ctx, c)
		}
	}()
}

func (g *Gate) tokenCaller(ctx context.Context, token string) (kv.Caller, error) {
	if strings.HasPrefix(token, kv.TokenPrefix) {
		id, err := kv.ParseSecretToken(token)
		if err != nil {
			return kv.Caller{}, err
		}
		return g.auth.TokenCaller(ctx, id)
	}
	if jwt := g.cfg.Tokens.jwt; jwt != nil && strings.Count(token, ".") == 2 {
		user, revision, ok := jwt.lookup(token)
		if !ok {
			return kv.Caller{}, kv.ErrInvalidAuthToken
		}
		return kv.Caller{User: user, AuthRevision: revision}, nil
	}
	return g.auth.TokenCaller(ctx, sha256.Sum256([]byte(token)))
}

// mayBeNewer reports whether the token may be newer than the state that this member has applied. A
// lagging member would not know such a token, and might not even know that authentication is
// enabled.
func (g *Gate) mayBeNewer(token string) bool {
	if strings.HasPrefix(token, kv.TokenPrefix) || strings.HasPrefix(token, trust.TokenPrefix) ||
		g.cfg.Tokens.jwt != nil && strings.Count(token, ".") == 2 {
		return true
	}
	// etcd's simple tokens end with a log index.
	_, after, _ := strings.Cut(token, ".")
	index, err := strconv.ParseUint(after, 10, 64)
	return err == nil && kv.Index(index) >= g.cfg.Cluster.Status().Applied
}

// simpleLetters is the number of random letters in a simple token. 24 letters contain 136 random
// bits; etcd uses 16 letters with 91 bits.
const simpleLetters = 24

// randomLetters returns a string of n random letters. Each letter in a-z and A-Z is equally likely.
func randomLetters(n int) string {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	const fair = 256 / len(letters) * len(letters)
	out := make([]byte, 0, n)
	for random := make([]byte, n); len(out) < n; {
		_, _ = rand.Read(random) // crypto/rand never fails
		for _, b := range random {
			if int(b) < fair && len(out) < n {
				out = append(out, letters[int(b)%len(letters)])
			}
		}
	}
	return string(out)
}
