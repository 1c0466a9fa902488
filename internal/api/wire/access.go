package wire

import (
	"net/http"
	"time"

	"github.com/concord-kv/concord/kv"
)

// The endpoints for revoking credentials, listing expired tokens, and marking keys as secret.
var (
	Offboard = Endpoint[OffboardRequest, Offboarding]{
		Method: http.MethodPost, Path: "/v1/auth/offboard", Right: kv.ManageAuth,
		Summary:     "End the credentials of a user, token or machine, and those that it has created.",
		Description: "The tokens of current members, the caller's credential and the last root credential remain.",
		Example:     `{"who": "dave", "dry_run": true}`,
	}
	ListExpiredTokens = Endpoint[None, ExpiredTokens]{
		Method: http.MethodGet, Path: "/v1/auth/expired-tokens", Right: kv.ManageAuth,
		Summary: "List the access tokens that have expired in the last week; at most 1,000.",
	}
	GetSecretKeys = Endpoint[None, SecretKeys]{
		Method: http.MethodGet, Path: "/v1/cluster/secret-keys", Right: kv.AnyUser,
		Summary:     "Get the rules for the keys whose values the command line and the console hide.",
		Description: "The API itself returns all values that the caller may read.",
	}
	ChangeSecretKeys = Endpoint[SecretKeysChange, SecretKeys]{
		Method: http.MethodPatch, Path: "/v1/cluster/secret-keys", Right: kv.ManageCluster,
		Summary: "Add or remove rules for secret keys.",
		Example: `{"patterns": ["*password*"]}`,
	}
)

// OffboardRequest selects the credentials to end.
type OffboardRequest struct {
	Who    string   `json:"who" doc:"user:NAME, token:NAME, machine:NAME, or a name for all three. It need not exist any more."`
	Keep   []string `json:"keep,omitempty" doc:"Users, tokens and rules that remain, with all that was created with them."`
	DryRun bool     `json:"dry_run,omitempty"`

	KeepBefore time.Time `json:"keep_before,omitzero" doc:"Also keep the credentials that the audit shows as unchanged since this time."`
}

// Offboarding is the response of [Offboard]. It lists the affected credentials, and what happens to
// each of them.
type Offboarding struct {
	Steps []OffboardingStep `json:"credentials"`
}

// OffboardingStep describes what an [Offboard] request does with one credential, for example
// whether it revokes or keeps it.
type OffboardingStep struct {
	Credential string `json:"credential" doc:"user:NAME, token:NAME, rule:NAME, issuer:NAME, or an external identity."`
	Action     string `json:"action" schema:"enum: [revoke, delete, disable-password, keep, unknown]"`
	Reason     string `json:"reason"`
	Root       bool   `json:"root" doc:"Whether it has the role root."`
}

// ExpiredTokens lists the access tokens that have recently expired, oldest first.
type ExpiredTokens struct {
	Expired []ExpiredToken `json:"expired"`
}

// ExpiredToken describes a former access token.
type ExpiredToken struct {
	ID        string    `json:"id"`
	Name      string    `json:"name"`
	Creator   string    `json:"creator"`
	ExpiredAt time.Time `json:"expired_at"`
}

// SecretKeys selects the keys with secret values.
type SecretKeys struct {
	Prefixes   []string `json:"prefixes"`
	Patterns   []string `json:"patterns"`
	Excluded   []string `json:"excluded" doc:"The prefixes that the history excludes. They are secret too."`
	Expression string   `json:"expression" doc:"A regular expression for all of these, with the flags i and s. Empty without rules."`
}

// SecretKeysChange adds or removes rules.
type SecretKeysChange struct {
	Prefixes []string `json:"prefixes,omitempty"`
	Patterns []string `json:"patterns,omitempty" doc:"Each matches a whole key, or its rest after a slash. * stands for any text."`
	Remove   bool     `json:"remove,omitempty"`
}

// HideValues removes the old and new values, and their sizes, from some of the changes. The
// callback selects these changes by their key.
func HideValues(changes []KeyChange, hides func(key []byte) bool) {
	for i := range changes {
		if c := &changes[i]; c.Omitted == "" && hides(c.bytes()) {
			c.Omitted = "hidden"
			for _, v := range [...]*KeyVersion{c.Old, c.New} {
				if v != nil {
					v.Value, v.ValueBase64, v.Size = nil, nil, 0
				}
			}
		}
	}
}
