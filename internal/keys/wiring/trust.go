package wiring

import (
	"context"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// Trust stores the trusted JWT issuers, the rules that grant roles to their JWTs, and the current logins with such JWTs. The methods with a
// context check the rights of the caller.
type Trust interface {
	// Issuers and IssuerRules read local memory.
	Issuers() []trust.Issuer
	IssuerRules() []*trust.Rule
	// ReadTrust is a linearizable read. The caller must not modify the rules.
	ReadTrust(context.Context) ([]trust.Issuer, []*trust.Rule, error)
	// CountLogins maps the name of each rule to the number of current logins that have matched it.
	CountLogins() map[string]int
	// Offboarded reports whether an [Offboarding] has revoked the credentials of the named caller since the caller's JWT was issued. The
	// parameter issuedAt is the time of issue (see [trust.Login.IssuedAt]); an offboarding at exactly this time counts too.
	Offboarded(name string, issuedAt int64) bool
	// ExplainRules answers an access query for a caller with an external login. serials contains the [trust.Rule.Serial] of each rule that
	// the login has matched.
	ExplainRules(serials []uint64, q *kv.AccessQuery) kv.AccessDecision

	// SetIssuer stores the issuer that the function discover returns. It calls discover only if the caller may change issuers.
	SetIssuer(_ context.Context, discover func() (trust.Issuer, error)) error
	// SetKeys replaces the signing keys of an issuer. It fails if [trust.Issuer.Version] differs from the stored version.
	SetKeys(context.Context, trust.Issuer) error
	DeleteIssuer(_ context.Context, name string) error
	// SetRule creates or replaces a rule. It fails unless the issuer of the rule has the URL issuerURL.
	SetRule(_ context.Context, _ trust.Rule, issuerURL string) error
	DeleteRule(_ context.Context, name string) error
	AddLogin(context.Context, trust.Login) (kv.Header, error)
	// Logins returns the current logins. If who is not empty, it selects them by their ID, or as in [trust.Selects].
	Logins(_ context.Context, who string) ([]trust.CurrentLogin, error)
	// EndLogin ends the login whose token is identified by mark; see [kv.TokenID.Mark]. A caller needs no right to end its own login.
	EndLogin(_ context.Context, mark uint64) (trust.CurrentLogin, error)
}
