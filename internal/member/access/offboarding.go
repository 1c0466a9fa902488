package access

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Offboard implements [wiring.Access]. It plans again after the changes, because the credentials can create new ones meanwhile.
func (a *Access) Offboard(ctx context.Context, who string, keep []string, dryRun bool) (all []wiring.OffboardingStep, _ error) {
	const maxRounds, parallel = 10, 64
	o := &auth.Offboarding{Who: who, Keep: keep}
	for round := range maxRounds {
		steps, err := a.planOffboarding(ctx, o, dryRun)
		if err != nil {
			return nil, err
		}
		var group errgroup.Group
		group.SetLimit(parallel)
		changed := false
		for _, s := range steps {
			if round > 0 && s.Identity != "" { // each plan has this step
				continue
			}
			if round == 0 || s.Ends() {
				all = append(all, wiring.OffboardingStep{Credential: s.Credential, Action: s.Action, Reason: s.Reason, Root: s.Root})
			}
			if s.Ends() && !dryRun {
				changed = true
				group.Go(func() error { return a.end(ctx, &s) })
			}
		}
		if err := group.Wait(); err != nil || !changed {
			return all, err
		}
	}
	return all, kv.Errorf(kv.FailedPrecondition, "the credentials of %q keep creating new ones; block their address, and try again", who)
}

func (a *Access) planOffboarding(ctx context.Context, o *auth.Offboarding, dryRun bool) ([]auth.Step, error) {
	tables, _, err := a.readAuth(ctx, func(s auth.Subject) error {
		o.Caller, o.Logins = s, a.host.Machine.ExternalLogins()
		return s.CheckRight(kv.ManageAuth)
	})
	if err != nil {
		return nil, err
	}
	if o.Identities == nil { // the first round deletes the logins that link an email address to an identity
		o.Identities = tables.Identities(o.Who, o.Logins)
	}
	o.Members = nil
	for _, m := range a.host.Machine.Members() {
		o.Members = append(o.Members, m.Name)
	}
	steps, err := tables.PlanOffboarding(*o)
	if i := slices.IndexFunc(steps, func(s auth.Step) bool { return s.Root && s.Ends() }); i >= 0 && !dryRun && !o.Caller.IsRoot() {
		return nil, fmt.Errorf("only root can end %q, which has the role root: %w", steps[i].Credential, kv.ErrPermissionDenied)
	}
	return steps, err
}

func (a *Access) end(ctx context.Context, s *auth.Step) (err error) {
	change := auth.Change{Op: auth.SetPassword, Name: s.User} // an empty hash accepts no password
	switch {
	case s.Rule != "":
		err = a.DeleteRule(ctx, s.Rule)
	case s.Identity != "":
		_, err = a.host.Propose(ctx, nil, func(dst []byte) []byte { return machine.EncodeExternalLogout(dst, s.Identity) })
	case s.Action == auth.RevokeToken:
		_, err = a.RevokeAccessToken(ctx, s.Token)
	case s.Action == auth.Remove:
		_, err = a.DeleteUser(ctx, s.User)
	default:
		_, err = a.host.Propose(ctx, nil, func(dst []byte) []byte { return machine.EncodeAuth(dst, &change) })
	}
	if err == nil || kv.CodeOf(err) == kv.NotFound || errors.Is(err, kv.ErrUserNotFound) {
		return nil
	}
	return kv.WithNextStep(fmt.Errorf("end %q: %w", s.Credential, err), "other credentials may have ended; repeat the request")
}
