// Package autopilot manages the membership of a cluster: it promotes learners, restores the vote of
// members that have lost their data, replaces dead members, and spreads the voters over the zones.
//
// [Decide] returns the next change as a function of the cluster's state. [Autopilot] runs on every
// member and acts only on the leader. It makes one change at a time, and only in the term in which
// Decide has returned this change.
package autopilot

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/kv"
)

// Cluster gives an Autopilot access to the cluster.
type Cluster interface {
	// View returns the state of the cluster. ok is false if this member is not the leader.
	View(ctx context.Context) (v View, ok bool)
	// Change makes a membership change as the leader of the given term, completely or not at all.
	// It returns when this member has applied the change, and never forwards it to another leader.
	// For a leadership transfer, it returns when the new leader is known.
	Change(ctx context.Context, term kv.Term, a Action) error
}

// Config configures an Autopilot. Cluster is required.
type Config struct {
	Cluster Cluster
	// Interval is how often the autopilot decides whether to change the membership; 0 means 1s.
	Interval time.Duration
	// Logger receives a line for each successful and each failed membership change. It may be nil.
	Logger *slog.Logger
}

const (
	changeTimeout = 10 * time.Second
	// maxRetryInterval is the maximum delay before a failed change is repeated. The delay starts at
	// Config.Interval and doubles after each failure.
	maxRetryInterval = 30 * time.Second
)

// Report describes the last decision of an Autopilot. Members exchange it as JSON.
type Report struct {
	// Term is the Raft term in which the autopilot made its last decision. It is 0 if this member
	// is not the leader.
	Term kv.Term `json:"Term"`
	// Explanation is the same as in [Decision].
	Explanation []string `json:"Judgement"`
}

// Autopilot manages the membership while this member is the leader.
type Autopilot struct {
	cfg Config

	// Owned by Run.
	failures int     // consecutive failed changes
	failure  error   // of the current step
	lastTerm kv.Term // term of the last decision
	contacts Contacts
	started  time.Time

	wake   chan struct{}
	report atomic.Pointer[Report] // written by Run
}

// New returns an Autopilot.
func New(cfg Config) *Autopilot {
	if cfg.Interval == 0 {
		cfg.Interval = time.Second
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	a := &Autopilot{cfg: cfg, started: time.Now(), wake: make(chan struct{}, 1)}
	a.report.Store(&Report{})
	return a
}

// Report returns the last report. It is safe for concurrent use.
func (a *Autopilot) Report() Report { return *a.report.Load() }

// Wake makes the autopilot examine the cluster without waiting for its timer. It does not block.
func (a *Autopilot) Wake() {
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

// Run manages the membership until ctx ends, and returns the error of ctx.
func (a *Autopilot) Run(ctx context.Context) error {
	timer := time.NewTimer(a.cfg.Interval)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
		case <-a.wake:
		}
		a.failure = nil
		timer.Reset(a.step(ctx))
		attempts.Record(ctx, "the autopilot", a.failure)
	}
}

// step makes the next membership change, if one is necessary. It returns the time until the next
// step.
func (a *Autopilot) step(ctx context.Context) time.Duration {
	v, ok := a.cfg.Cluster.View(ctx)
	if !ok {
		a.failures = 0
		a.lastTerm = 0
		a.report.Store(&Report{})
		return a.cfg.Interval
	}
	if v.Term != a.lastTerm {
		a.failures = 0
		a.lastTerm = v.Term
	}
	a.contacts.Update(&v, time.Since(a.started))
	decision := Decide(v)
	a.report.Store(&Report{Term: v.Term, Explanation: decision.Explanation})
	action := decision.Action
	if action == nil {
		a.failures = 0
		return a.cfg.Interval
	}
	changeCtx, cancel := context.WithTimeout(ctx, max(changeTimeout, 10*a.cfg.Interval))
	defer cancel()
	if err := a.cfg.Cluster.Change(changeCtx, v.Term, *action); err != nil {
		a.failure = err
		if ctx.Err() == nil && a.failures == 0 { // package attempts logs that the failure lasts
			a.cfg.Logger.Warn("membership change failed; retrying", "reason", action.Reason, "error", err)
		}
		wait := min(a.cfg.Interval<<a.failures, maxRetryInterval)
		a.failures = min(a.failures+1, 16)
		return wait
	}
	a.failures = 0
	if action.Leader != 0 {
		a.cfg.Logger.Info("leadership transferred", "reason", action.Reason, "term", v.Term)
	} else {
		a.cfg.Logger.Info("membership changed", "reason", action.Reason,
			"promoted", action.Promote, "demoted", action.Demote, "removed", action.Remove, "term", v.Term)
	}
	return a.cfg.Interval
}
