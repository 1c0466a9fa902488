// Package trust defines the data for logins with external identities: the trusted issuers, the
// rules that map JWT claims to roles, and the names of callers. Package oidc verifies the JWTs.
package trust

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/concord-kv/concord/kv"
)

// Limits of the stored state, and of a login.
const (
	MaxIssuers, MaxRules = 32, 1000
	MaxJWTBytes          = 32 << 10
	MaxKeyBytes          = 128 << 10
	MinTTL, MaxTTL       = 2 * time.Second, 24 * time.Hour

	maxText, maxCABytes, maxRuleEntries = 512, 32 << 10, 16
)

// DefaultTTL returns the lifetime of a login whose login rule sets none. A browser login gets a
// whole working day, because it cannot be renewed.
func DefaultTTL(browser bool) time.Duration {
	if browser {
		return 8 * time.Hour
	}
	return time.Hour
}

// IssuerSettings is what an administrator configures for a JWT issuer.
type IssuerSettings struct {
	URL        string `json:"url,omitempty" doc:"The claim iss of its JWTs. Omit it only with kubernetes."`
	Audience   string `json:"audience" doc:"The claim aud must contain it. With browser, it is the client ID."`
	Browser    bool   `json:"browser,omitempty" doc:"People log in with a browser. Members then accept no JWT directly."`
	Scopes     string `json:"scopes,omitempty" doc:"Scopes in addition to openid and email, separated by spaces."`
	Kubernetes bool   `json:"kubernetes,omitempty" doc:"The issuer is the Kubernetes cluster in which the members run."`
	KeysURL    string `json:"keys_url,omitempty" doc:"The address of the signing keys; default: from the discovery document."`
	CA         string `json:"ca,omitempty" doc:"Certificates in PEM that replace the authorities of the system."`
}

// Issuer is a trusted OpenID Connect issuer.
type Issuer struct {
	Name string
	IssuerSettings
	// AuthURL and TokenURL are the issuer's authorization and token endpoints, which a login from a
	// browser uses.
	AuthURL, TokenURL string
	// Keys is a JSON Web Key Set.
	Keys string
	// Version changes whenever any other field changes.
	Version uint64
}

// SameAs reports whether two issuers are equal, apart from their signing keys.
func (i Issuer) SameAs(other Issuer) bool {
	i.Keys, i.Version = other.Keys, other.Version
	return i == other
}

// Rule grants roles to a JWT if the JWT comes from Issuer and meets all conditions in Claims. The
// slices of a Rule must not be modified.
type Rule struct {
	Name, Issuer string
	// Claims lists the conditions that a JWT must meet, each of the form CLAIM=PATTERN. Roles lists
	// the roles that such a JWT gets.
	Claims, Roles []string
	TTL           time.Duration
	// Serial identifies the rule. Each login stores the serial numbers of the rules that it
	// matched. Changing Serial therefore ends all logins that used this rule.
	Serial uint64
}

// Login is the result of a verified JWT.
type Login struct {
	Token kv.TokenID
	// Name is a result of [Name].
	Name string
	// Rules identifies the rules that the JWT of the login has matched, by their serial numbers
	// ([Rule.Serial]).
	Rules []uint64
	// IssuedAt is the claim iat in milliseconds since 1970, or 0.
	IssuedAt int64
	// Renews is true if the login renews an existing login. Token must then still be valid and
	// belong to the same Name.
	Renews bool
}

// CurrentLogin describes a stored login.
type CurrentLogin struct {
	Token kv.TokenID
	Name  string
	// Rules names the login rules that the caller's JWT has matched; see [Rule]. Root is true if
	// one of these rules grants the root role.
	Rules []string
	Root  bool
	// Deadline is when the login expires, in milliseconds since 1970.
	Deadline int64
}

var namePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

func invalid(format string, args ...any) error { return kv.Errorf(kv.InvalidArgument, format, args...) }

func checkTexts(name string, texts ...string) error {
	if !namePattern.MatchString(name) {
		return invalid("invalid name %.80q: must be 1 to 64 letters, digits, dots, dashes or underscores", name)
	}
	for _, text := range texts {
		if len(text) > maxText || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
			return invalid("invalid text %.80q: must be at most %d bytes of UTF-8 without control characters", text, maxText)
		}
	}
	return nil
}

// Check returns an error if the cluster cannot store the issuer.
func (i *Issuer) Check() error {
	switch {
	case strings.TrimSpace(i.Audience) == "":
		return invalid("an issuer needs an audience, so that a JWT for another service gives no access")
	case i.Scopes != "" && !i.Browser:
		return invalid("only an issuer for browsers has scopes")
	case len(i.CA) > maxCABytes || len(i.Keys) > MaxKeyBytes:
		return invalid("an issuer can have at most %d KiB of certificates and %d KiB of keys", maxCABytes>>10, MaxKeyBytes>>10)
	}
	return checkTexts(i.Name, i.URL, i.Audience, i.Scopes, i.KeysURL, i.AuthURL, i.TokenURL)
}

// Check returns an error if the cluster cannot store the rule.
func (r *Rule) Check() error {
	switch {
	case len(r.Claims) == 0 || len(r.Roles) == 0 || len(r.Claims) > maxRuleEntries || len(r.Roles) > maxRuleEntries:
		return invalid("a rule needs 1 to %d conditions for claims, and 1 to %[1]d roles", maxRuleEntries)
	case r.TTL < MinTTL || r.TTL > MaxTTL:
		return invalid("invalid TTL of a rule: must be %v to %s", MinTTL, kv.FormatDuration(MaxTTL))
	}
	return checkTexts(r.Name, slices.Concat(r.Claims, r.Roles)...)
}

// Errors of changes and logins.
var (
	ErrOnlyRoot   = fmt.Errorf("only root can change an issuer, or a rule with the role root: %w", kv.ErrPermissionDenied)
	ErrOffboarded = fmt.Errorf("%w: this identity was offboarded, and its JWT is not clearly newer than that", kv.ErrLoginRefused)
	ErrChanged    = kv.Errorf(kv.Unavailable, "an issuer or a rule has just changed; try again")
)

// NoIssuer returns the error for an unknown name.
func NoIssuer(name string) error { return kv.Errorf(kv.NotFound, "no issuer has the name %.80q", name) }
