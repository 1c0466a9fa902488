package wiring

import (
	"context"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// Trust stores the trusted JWT issuers, the rules that grant roles to their JWTs, and the current
// logins with such JWTs. The methods with a context check the rights of the caller.
type Trust interface {
	// Issuers and IssuerRules read local memory.
	Issuers() []trust.Issuer
	IssuerRules() []*trust.Rule
	// ReadTrust returns the trusted JWT issuers and their login rules. The read is linearizable.
	// The caller must not modify the returned rules.
	ReadTrust(context.Context) ([]trust.Issuer, []*trust.Rule, error)
	// CountLogins returns how many current JWT logins have matched each login rule, by rule name.
	CountLogins() map[string]int
	// Offboarded reports whether a JWT is revoked because the named caller's access was ended after
	// the JWT was issued; see [Offboarding] and [trust.Login.IssuedAt].
	Offboarded(name string, issuedAt int64) bool
	// ExplainRules answers the permission query q for a caller that has logged in with a JWT. The
	// first argument identifies the login rules that the JWT has matched; see [trust.Rule.Serial].
	ExplainRules(serials []uint64, q *kv.AccessQuery) kv.AccessDecision

	// SetIssuer stores an OpenID Connect issuer. It first checks that the caller may change
	// issuers, and only then calls discover() to get the issuer.
	SetIssuer(_ context.Context, discover func() (trust.Issuer, error)) error
	// SetKeys replaces the signing keys of an issuer. It fails if [trust.Issuer.Version] differs
	// from the stored version.
	SetKeys(context.Context, trust.Issuer) error
	DeleteIssuer(_ context.Context, name string) error
	// SetRule creates or replaces a login rule. It fails if issuerURL is not the stored URL of the
	// rule's issuer.
	SetRule(_ context.Context, _ trust.Rule, issuerURL string) error
	DeleteRule(_ context.Context, name string) error
	AddLogin(context.Context, trust.Login) (kv.Header, error)
	// Logins returns the current logins. The string argument is an optional filter: a login ID, or
	// a name or email address as in [trust.Selects].
	Logins(_ context.Context, who string) ([]trust.CurrentLogin, error)
	// EndLogin ends a login. The argument mark is the first 8 bytes of the hash of its token; see
	// [kv.TokenID.Mark]. A caller needs no permission to end its own login.
	EndLogin(_ context.Context, mark uint64) (trust.CurrentLogin, error)
}
