package oidc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

// algorithms lists the accepted signature algorithms. All are asymmetric, so that nobody can sign a
// JWT with the keys that the cluster stores.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// ErrExpired refuses a JWT that is otherwise valid.
var ErrExpired = refuseWithAdvice("let the program renew its JWT; if it does, "+clockAdvice, "the JWT expired")

// identity is the content of a verified JWT.
type identity struct {
	issuer   trust.Issuer
	name     string
	claims   claims
	issuedAt int64
}

// verify checks the issuer, the audience, the signature and the times of a JWT. Anonymous callers
// receive its errors, so the errors do not reveal the settings of the issuers.
func (s *Service) verify(ctx context.Context, issuers []trust.Issuer, text string) (*identity, error) {
	if len(text) > trust.MaxJWTBytes {
		return nil, refuse("the JWT has %d bytes, and the limit is %d", len(text), trust.MaxJWTBytes)
	}
	token, standard, all, err := parse(text)
	if wrong, ok := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); ok {
		return nil, refuse("the JWT has the algorithm %.20q, which is not one of %v", wrong.Got, algorithms)
	} else if err != nil {
		return nil, refuseWithAdvice("let the program send only the signed JWT of its issuer, such as an ID token",
			"the text is not a complete, signed JWT: %s", faultOfForm(text, err))
	}
	candidates := slices.DeleteFunc(slices.Clone(issuers), func(i trust.Issuer) bool {
		return i.URL != standard.Issuer || !standard.Audience.Contains(i.Audience)
	})
	if len(candidates) == 0 {
		const next = "give the program a JWT with a URL and an audience that 'concord issuer ls' shows; " +
			"if the issuer itself has changed them, use 'concord issuer set'"
		return nil, refuseWithAdvice(next, "no issuer for this kind of login has the URL %.200q and the audience %.200q",
			standard.Issuer, strings.Join(standard.Audience, " or "))
	}
	issuer, err := s.findSigner(ctx, candidates, token)
	if err != nil {
		return nil, err
	}
	unverifiedEmail := all.removeUnverifiedEmail()
	id := &identity{issuer, all.name(&issuer, standard.Subject, unverifiedEmail), all, max(0, standard.IssuedAt.Time().UnixMilli())}
	now := time.Now()
	switch err := standard.Validate(jwt.Expected{Time: now}); {
	case standard.Subject == "":
		return nil, refuse("the JWT lacks the claim sub")
	case standard.Expiry == nil:
		return nil, refuse("the JWT lacks the claim exp")
	case len(id.name) > kv.MaxAuthName:
		return nil, refuse("the name in the JWT is longer than %d bytes", kv.MaxAuthName)
	case s.store.Offboarded(id.name, id.issuedAt):
		return nil, trust.ErrOffboarded
	case errors.Is(err, jwt.ErrExpired) && s.recentlyFailed(ctx, issuer): // the caller could not get a new JWT
		return nil, kv.Errorf(kv.Unavailable, "the JWT has expired, and the issuer %s is or was just unreachable", issuer.Name)
	case errors.Is(err, jwt.ErrExpired):
		return nil, fmt.Errorf("%w at %s, and the clock of the member shows %s", ErrExpired, utc(standard.Expiry.Time()), utc(now))
	case err != nil:
		return nil, refuseWithAdvice(clockAdvice, "the JWT is not valid yet; the clock of the member shows %s", utc(now))
	}
	return id, nil
}

// faultOfForm explains an error of [parse], whose own message can quote the text.
func faultOfForm(text string, err error) string {
	switch parts := strings.Count(text, ".") + 1; {
	case text == "":
		return "it is empty"
	case errors.Is(err, errDeep):
		return err.Error()
	case errors.Is(err, jwt.ErrUnmarshalNumericDate):
		return "the claim exp, nbf or iat is not a number"
	case strings.ContainsAny(text, `"' `):
		return "it contains a quote or a space, as in JSON or after Bearer"
	case parts == 5:
		return "it has the five parts of an encrypted token (JWE)"
	case parts != 3:
		return fmt.Sprintf("it has %d instead of 3 parts, like an opaque, encoded or truncated token", parts)
	}
	return "a part is not valid base64url or JSON, or a standard claim has the wrong type"
}

func utc(t time.Time) string { return t.UTC().Format(time.RFC3339) }

var errDeep = fmt.Errorf("it has more than %d nested objects and arrays", deepjson.MaxDepth)

// parse decodes a JWT without a check of its signature.
func parse(text string) (token *jwt.JSONWebToken, standard jwt.Claims, all claims, err error) {
	if deepjson.IsDeepJWT(text) {
		return nil, standard, nil, errDeep
	}
	if token, err = jwt.ParseSigned(text, algorithms); err != nil {
		return nil, standard, nil, err
	}
	var payload json.RawMessage
	if err := token.UnsafeClaimsWithoutVerification(&standard, &payload); err != nil {
		return nil, standard, nil, err
	}
	all, err = parseClaims(payload)
	return token, standard, all, err
}

// findSigner returns the issuer among the candidates whose key has signed the token. There can be
// several candidates, because different Kubernetes clusters can use the same issuer URL.
func (s *Service) findSigner(ctx context.Context, candidates []trust.Issuer, token *jwt.JSONWebToken) (none trust.Issuer, failure error) {
	for _, i := range candidates {
		if signedBy(token, s.storedKeys(i)) {
			return i, nil
		}
	}
	fetches := make([]*fetch, len(candidates))
	for n, i := range candidates {
		fetches[n] = s.nextFetch(i)
	}
	failure = refuseWithAdvice("let the issuer publish the key that it signs with, also through caches, or give the program a new JWT",
		"the signature of the JWT matches no key of its issuer")
	for n, f := range fetches {
		if !f.wait(ctx) {
			failure = kv.Errorf(kv.Unavailable, "no stored key verifies the JWT, and the issuer %s is unreachable", candidates[n].Name)
		} else if signedBy(token, f.keys) {
			return candidates[n], nil
		}
	}
	return none, failure
}

func signedBy(token *jwt.JSONWebToken, keys []jose.JSONWebKey) bool {
	header := token.Headers[0]
	fits := func(a, b string) bool { return a == b || a == "" || b == "" }
	return slices.ContainsFunc(keys, func(k jose.JSONWebKey) bool {
		return fits(k.KeyID, header.KeyID) && fits(k.Algorithm, header.Algorithm) && token.Claims(k.Key) == nil
	})
}

// NamesIssuer reports whether a JWT states the URL of a trusted issuer. It verifies nothing.
func (s *Service) NamesIssuer(ctx context.Context, text string) bool {
	_, standard, _, _ := parse(text)
	issuers, _, err := s.store.ReadTrust(kv.WithoutCaller(ctx))
	return err != nil || slices.ContainsFunc(issuers, func(i trust.Issuer) bool { return i.URL == standard.Issuer })
}
