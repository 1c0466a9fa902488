package wiring

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/layout/keyclass"
)

// Access manages credentials, and the rules that mark the values of keys as secret. These
// operations are not part of the public package kv. They check the caller's rights.
type Access interface {
	Trust
	// Offboard revokes the credentials that [Offboarding.Who] has or has created. For each
	// credential, the result says what happens to it.
	Offboard(context.Context, Offboarding) ([]OffboardingStep, error)
	// ExpiredTokens returns the access tokens that have expired in the last week.
	ExpiredTokens(ctx context.Context) ([]ExpiredToken, error)
	// SecretKeys returns the rules that say which keys have secret values. It also returns the key
	// prefixes that are excluded from the change history. Their values count as secret too.
	SecretKeys(ctx context.Context) (_ keyclass.SecretRules, excluded []string, _ error)
	ChangeSecretKeys(ctx context.Context, r keyclass.SecretRules, remove bool) error
	// Audit adds an action of the caller to the audit records of the history. It is for actions
	// that change nothing else in the replicated state.
	Audit(ctx context.Context, action, target, details string)
}

// Offboarding is a request to end the access of a person or machine, named in [Offboarding.Who]. It
// revokes their own credentials, and all credentials that they have created.
type Offboarding struct {
	Who string
	// Keep lists credentials that must not be revoked. Keeping a credential also keeps those that
	// were created with it.
	Keep []string
	// KeepBefore, if set, keeps the credentials that have not changed since this time.
	KeepBefore time.Time
	DryRun     bool
}

// OffboardingStep says what happens to one credential.
type OffboardingStep struct {
	Credential, Action, Reason string
	Root                       bool
}

// ExpiredToken describes a former access token. Deadline is in milliseconds since 1970.
type ExpiredToken = struct {
	ID, Name, Creator string
	Deadline          int64
}
