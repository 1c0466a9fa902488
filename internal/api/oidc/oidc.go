// Package oidc exchanges the JWTs of trusted OpenID Connect issuers for login tokens. It is the
// only package that contacts an issuer. No JWT reaches the Raft log.
package oidc

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// Service verifies external identities for one member. It is safe for concurrent use.
type Service struct {
	store      wiring.Trust
	secretsDir string
	log        *slog.Logger

	// ctx is used to fetch the signing keys of JWT issuers. The context of a single login is not
	// suitable, because several logins can wait for the same fetch.
	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup

	mu       sync.Mutex
	contacts map[string]*contact // by the name of the issuer
}

// New returns a service. The directory secretsDir can contain one file per issuer. The file is
// named after the issuer, and contains the secret with which this member authenticates to that
// issuer.
func New(store wiring.Trust, secretsDir string, log *slog.Logger) *Service {
	s := &Service{store: store, secretsDir: secretsDir, log: log, contacts: map[string]*contact{}}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// Store returns the argument of [New].
func (s *Service) Store() wiring.Trust { return s.store }

// Login is a successful login.
type Login struct {
	Token, Name string
	TTL         time.Duration
	Header      kv.Header
}

// Exchange returns a login for the JWT of a workload. If token is a valid login of the same
// identity, Exchange extends this login instead of creating a new one.
func (s *Service) Exchange(ctx context.Context, jwt, token string) (Login, error) {
	issuers, rules, err := s.store.ReadTrust(kv.WithoutCaller(ctx))
	if err != nil {
		return Login{}, err
	}
	id, err := s.verify(ctx, slices.DeleteFunc(issuers, func(i trust.Issuer) bool { return i.Browser }), jwt)
	if err != nil {
		return Login{}, err
	}
	return s.logIn(ctx, id, rules, token)
}

func (s *Service) logIn(ctx context.Context, id *identity, rules []*trust.Rule, token string) (l Login, err error) {
	serials, ttl := id.match(rules)
	if serials == nil {
		return l, id.noRule(rules)
	}
	add := func(token string, renews bool) (Login, error) {
		stored := trust.Login{Token: sha256.Sum256([]byte(token)), Name: id.name, Rules: serials, IssuedAt: id.issuedAt, Renews: renews}
		h, err := s.store.AddLogin(kv.WithoutCaller(ctx), stored)
		return Login{token, id.name, ttl, h}, err
	}
	if token != "" {
		if l, err = add(token, true); !errors.Is(err, kv.ErrInvalidAuthToken) {
			return l, err
		}
	}
	return add(trust.TokenPrefix+rand.Text(), false)
}

// Explanation is the result of a dry run of a JWT login: the name and the permissions that the
// client would get.
type Explanation struct {
	// Name is the name under which the JWT would log in. It is empty if the JWT is invalid. Refused
	// says why the login would fail. It is empty if a login rule matches the JWT.
	Name, Refused string
	// Details contains one line of explanation for each rule of the JWT's issuer. If the JWT is not
	// valid, it contains one line for each issuer instead.
	Details  []string
	Decision kv.AccessDecision
}

// Explain reports whether a client that logs in with the JWT would get the access described by q.
// It creates no login. It requires the [kv.ManageAuth] right.
func (s *Service) Explain(ctx context.Context, jwt string, q *kv.AccessQuery) (e Explanation, err error) {
	issuers, rules, err := s.store.ReadTrust(ctx)
	if err != nil {
		return e, err
	}
	var serials []uint64
	switch id, err := s.verify(ctx, issuers, jwt); {
	case errors.Is(err, kv.ErrLoginRefused):
		e.Refused = err.Error()
		for _, i := range issuers {
			e.Details = append(e.Details, fmt.Sprintf("issuer %s: has the URL %q and the audience %q", i.Name, i.URL, i.Audience))
		}
	case err != nil:
		return e, err
	default:
		e.Name, e.Details = id.name, id.explain(rules)
		serials, _ = id.match(rules)
		if serials == nil {
			e.Refused = id.noRule(nil).Error()
		}
	}
	e.Decision = s.store.ExplainRules(serials, q)
	return e, nil
}

// SetRule adds or replaces a rule that grants roles to the JWTs of an issuer. If r.TTL is 0, the
// rule gets the default TTL for this kind of issuer.
func (s *Service) SetRule(ctx context.Context, r trust.Rule) error {
	issuers, _, err := s.store.ReadTrust(ctx)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(issuers, func(i trust.Issuer) bool { return i.Name == r.Issuer })
	if at < 0 {
		return trust.NoIssuer(r.Issuer)
	}
	r.TTL = cmp.Or(r.TTL, trust.DefaultTTL(issuers[at].Browser))
	if err := cmp.Or(r.Check(), checkConditions(r.Claims, &issuers[at])); err != nil {
		return err
	}
	return s.store.SetRule(ctx, r, issuers[at].URL)
}
