package wiring

import (
	"context"
	"time"

	"github.com/concord-kv/concord/internal/layout/secretkey"
)

// Access contains the functions for credentials and secret keys that package kv lacks. They check the rights of the caller.
type Access interface {
	Trust
	// Offboard revokes the credentials that [Offboarding.Who] has or has created. For each credential, the result says what happens to it.
	Offboard(context.Context, Offboarding) ([]OffboardingStep, error)
	// ExpiredTokens returns the access tokens that have expired in the last week.
	ExpiredTokens(ctx context.Context) ([]ExpiredToken, error)
	// SecretKeys returns the rules that select the keys with secret values. It also returns the prefixes whose values are
	// secret because the history excludes them.
	SecretKeys(ctx context.Context) (_ secretkey.Rules, excluded []string, _ error)
	ChangeSecretKeys(ctx context.Context, r secretkey.Rules, remove bool) error
	// Audit adds an action of the caller to the audit records of the history. It is for actions that change nothing else in the replicated
	// state.
	Audit(ctx context.Context, action, target, details string)
}

// Offboarding is a request to revoke the credentials of the caller that the field Who names, and the credentials that this caller has
// created.
type Offboarding struct {
	Who string
	// Keep lists credentials that are not revoked. If KeepBefore is not zero, credentials that have not changed since this time are not
	// revoked either. Neither are credentials that were created with one of the spared credentials.
	Keep       []string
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
