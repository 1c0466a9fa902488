package access

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Offboard ends the access of a user, token or host by revoking its credentials; see
// [wiring.Access].
func (a *Access) Offboard(ctx context.Context, r wiring.Offboarding) (all []wiring.OffboardingStep, _ error) {
	const maxRounds, parallel = 10, 64
	if time.Until(r.KeepBefore) > time.Minute { // clocks differ
		return nil, kv.Errorf(kv.InvalidArgument, "the time up to which credentials are kept is in the future; nothing was changed")
	}
	o := &auth.Offboarding{Who: r.Who, Keep: r.Keep}
	var logouts []logout
	// Until it is revoked, a credential can be used to create new ones. So repeat until nothing is
	// left to revoke.
	for round := range maxRounds {
		outcome := "nothing was changed"
		if round > 0 {
			outcome = "other credentials have ended"
		}
		steps, err := a.planOffboarding(ctx, o, &r, outcome)
		if err != nil {
			return nil, err
		}
		var group errgroup.Group
		group.SetLimit(parallel)
		changed := false
		var undecided []string
		for _, s := range steps {
			if round > 0 && s.Identity != "" { // each plan repeats the logout of an identity, so the rounds would never end
				continue
			}
			if round == 0 || s.Ends() {
				all = append(all, wiring.OffboardingStep{Credential: s.Credential, Action: s.Action, Reason: s.Reason, Root: s.Root})
			}
			switch {
			case r.DryRun:
			case s.Undecided():
				undecided = append(undecided, s.Credential)
			case s.Ends():
				changed = true
				if s.Identity != "" {
					logouts = append(logouts, logout{identity: s.Identity, began: time.Now(), lastLogin: o.Logins.LastLogin(s.Identity)})
				}
				group.Go(func() error { return a.end(ctx, &s) })
			}
		}
		if err := group.Wait(); err != nil {
			return all, err
		}
		if !changed {
			if err := a.checkLogouts(ctx, logouts); err != nil {
				return all, err
			}
			return all, checkDecided(undecided)
		}
	}
	return all, kv.Errorf(kv.FailedPrecondition, "the credentials of %q keep creating new ones; block their address, and try again", r.Who)
}

// checkDecided returns an error if an offboarding has skipped credentials; see
// [auth.Step.Undecided].
func checkDecided(undecided []string) error {
	if len(undecided) == 0 {
		return nil
	}
	return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition,
		"the lockout is incomplete: these credentials remain valid, because they may belong to a current member: %q; "+
			"all other steps are done", undecided),
		"start the member if it is down, and repeat the request; otherwise revoke or delete each of them yourself, "+
			"or name it as a credential to keep; a key rotation replaces the tokens of all machines")
}

// planOffboarding returns the next steps for revoking someone's credentials. The last argument is a
// note for error messages, such as "nothing was changed".
func (a *Access) planOffboarding(ctx context.Context, o *auth.Offboarding, r *wiring.Offboarding, outcome string) ([]auth.Step, error) {
	tables, _, err := a.readAuth(ctx, func(s auth.Subject) error {
		o.Caller = s
		o.Logins = a.host.Machine.ExternalLogins()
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
	var gap string
	if !r.KeepBefore.IsZero() { // after the tables were read, so that the audit has the record of each credential in them
		if o.Changed, gap, err = a.changedSince(ctx, r.KeepBefore); err != nil {
			return nil, err
		}
	}
	steps, err := tables.PlanOffboarding(*o)
	if names := auth.MembersToAsk(steps); len(names) > 0 {
		informed := *o
		informed.Holdings = a.Holdings(ctx, names)
		steps, err = tables.PlanOffboarding(informed)
	}
	// Fail if a credential would stay valid because it looks old, but the audit log has a gap. An
	// attacker may have changed the credential recently and erased the audit record.
	if i := slices.IndexFunc(steps, func(s auth.Step) bool { return s.Old }); i >= 0 && gap != "" {
		return nil, kv.WithNextStep(
			kv.Errorf(kv.FailedPrecondition, "cannot tell the age of %q, because %s; %s", steps[i].Credential, gap, outcome),
			"omit the time, and name each credential to keep")
	}
	endedRoot := slices.IndexFunc(steps, func(s auth.Step) bool { return s.Root && s.Ends() })
	if endedRoot >= 0 && !r.DryRun && !o.Caller.IsRoot() {
		return nil, fmt.Errorf("only root can end %q, which has the role root: %w", steps[endedRoot].Credential, kv.ErrPermissionDenied)
	}
	// Fail if the request would delete the login rule that the caller itself uses. Silently keeping
	// that rule would be unsafe, because all its other users would keep their access too.
	ownRule := slices.IndexFunc(steps, func(s auth.Step) bool { return s.EndsCaller })
	if ownRule >= 0 && !r.DryRun {
		return nil, kv.Errorf(kv.FailedPrecondition, "the lockout is incomplete: it must delete %q, which your login uses; %s; "+
			"repeat the request with another credential, such as that of a member, or delete the rule, log in again and repeat it; "+
			"if you trust the rule and all its users, name it as a credential to keep", steps[ownRule].Credential, outcome)
	}
	return steps, err
}

// changingActions contains the audit log actions that create a credential or change who can use it.
// It maps each action to the name prefix for this kind of credential, such as "token:".
var changingActions = map[string]string{
	"token create": "token:", "user add": "user:", "user passwd": "user:", "rule set": "rule:", "issuer set": "issuer:",
}

// changedSince returns the names of the credentials that were created or changed since the given
// time. If the list may be incomplete, the second result says why.
func (a *Access) changedSince(ctx context.Context, since time.Time) (changed map[string]bool, gap string, err error) {
	changed = map[string]bool{}
	// Query the audit log, because nothing else records when a credential was changed.
	q := kv.HistoryQuery{Audit: true, Series: kv.SeriesAdmin, Since: since, Limit: kv.MaxHistoryLimit}
	for {
		page, err := a.host.Records(ctx, q)
		if errors.Is(err, kv.ErrHistoryDisabled) {
			return changed, "the history is disabled", nil
		}
		if err != nil {
			return nil, "", err
		}
		for _, r := range page.Records {
			if r.Admin != nil && changingActions[r.Admin.Action] != "" {
				changed[changingActions[r.Admin.Action]+r.Admin.Target] = true
			}
		}
		if len(page.Gaps) > 0 {
			gap = "the audit of this member lacks " + page.Gaps[0].String()
		}
		if page.Continue == "" {
			break
		}
		q.Continue = page.Continue
	}
	if started := a.host.Machine.History().Started; started == 0 || started > since.UnixMilli() {
		gap = "the audit has started after that time"
	}
	err = a.host.CheckAuditBefore(ctx, since)
	if kv.CodeOf(err) == kv.FailedPrecondition {
		return changed, err.Error(), nil
	}
	return changed, gap, err
}

// end executes one action of an offboarding (the removal of someone's access), such as revoking a
// token. It also succeeds if the credential no longer exists.
func (a *Access) end(ctx context.Context, s *auth.Step) (err error) {
	switch {
	case s.Rule != "":
		err = a.DeleteRule(ctx, s.Rule)
	case s.Identity != "":
		_, err = a.host.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeExternalLogout(dst, s.Identity) })
	case s.Action == auth.RevokeToken:
		_, err = a.RevokeAccessToken(ctx, s.Token)
	case s.Action == auth.Remove:
		_, err = a.DeleteUser(ctx, s.User)
	default:
		_, err = a.restrictUser(ctx, auth.Change{Op: auth.SetPassword, Name: s.User}) // an empty hash accepts no password
	}
	if err == nil || kv.CodeOf(err) == kv.NotFound || errors.Is(err, kv.ErrUserNotFound) {
		return nil
	}
	return kv.WithNextStep(fmt.Errorf("end %q: %w", s.Credential, err), "other credentials may have ended; repeat the request")
}
