package wiring

import (
	"context"

	"github.com/concord-kv/concord/internal/layout/secretkey"
)

// Access contains the functions for credentials and secret keys that package kv lacks. They check the rights of the caller.
type Access interface {
	Trust
	// Offboard ends the credentials that who has or has created, except those in keep.
	Offboard(ctx context.Context, who string, keep []string, dryRun bool) ([]OffboardingStep, error)
	// ExpiredTokens returns the access tokens that have expired in the last week.
	ExpiredTokens(ctx context.Context) ([]ExpiredToken, error)
	// SecretKeys returns the rules, and the prefixes that are secret because the history excludes them.
	SecretKeys(ctx context.Context) (_ secretkey.Rules, excluded []string, _ error)
	ChangeSecretKeys(ctx context.Context, r secretkey.Rules, remove bool) error
	// Audit records an action of the caller that changes no replicated state.
	Audit(ctx context.Context, action, target, details string)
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
