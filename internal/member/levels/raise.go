package levels

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/kv"
)

// Raiser raises a cluster to the level at which members serve clients. Each member runs one, leader
// or not, because the others may still run the previous release. Repeated raises have no effect.
type Raiser struct {
	Machine *machine.Machine
	Log     *slog.Logger
	// Level is the target. Pause is the time between two attempts, and Timeout limits each.
	Level          uint32
	Pause, Timeout time.Duration
	// CatchUp waits until the member has applied all committed entries.
	CatchUp func(context.Context) error
	// Propose must work despite a full disk, a quarantine and a conflict. Otherwise the cluster
	// could not serve the requests with which an operator ends these states.
	Propose func(context.Context, func(dst []byte) []byte) error
	// ReportOf returns the report of a member, or nil if it does not respond.
	ReportOf func(context.Context, kv.Member) *kv.MemberReport
}

// Run returns when the cluster has the level, or with the error of [CheckRelease] if a running
// member prevents the raise.
func (r *Raiser) Run(ctx context.Context) error {
	for r.Machine.ClusterLevel() < r.Level {
		err := r.attempt(ctx)
		if IsEarlierRelease(err) {
			return err
		}
		if kv.CodeOf(err) != kv.Unavailable { // the status reports a missing majority
			attempts.Record(ctx, "the raise of the feature level", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(r.Pause):
		}
	}
	attempts.Record(ctx, "the raise of the feature level", nil)
	return nil
}

func (r *Raiser) attempt(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	// The local level is also low during a replay, and before a new member has its first snapshot.
	if err := r.CatchUp(ctx); err != nil {
		return err
	}
	from := r.Machine.ClusterLevel()
	if from >= r.Level {
		return nil
	}
	outdated := r.Machine.MembersBelow(r.Level)
	if err := checkRaise(r.Machine.Members(), r.askAll(ctx, outdated)); err != nil {
		return err
	}
	// The entries keep their versions, which each member publishes after the raise. That is the
	// first entry with a wall-clock time, from which the tokens of level 1 get their deadlines.
	if len(outdated) > 0 {
		err := r.Propose(ctx, func(dst []byte) []byte { return machine.EncodeMemberLevels(dst, outdated, r.Level) })
		if err != nil {
			return err
		}
	}
	if err := r.Propose(ctx, func(dst []byte) []byte { return r.Machine.EncodeRaise(dst, r.Level) }); err != nil {
		return err
	}
	if to := r.Machine.ClusterLevel(); to > from {
		r.Log.Info("raised the feature level of the cluster", "from", from, "to", to)
	}
	return nil
}

// askAll returns a report for each of the members. It is nil for those that do not respond.
func (r *Raiser) askAll(ctx context.Context, members []kv.Member) map[kv.MemberID]*kv.MemberReport {
	reports := map[kv.MemberID]*kv.MemberReport{}
	var mu sync.Mutex
	var group sync.WaitGroup
	for _, m := range members {
		group.Go(func() {
			report := r.ReportOf(ctx, m)
			mu.Lock()
			defer mu.Unlock()
			reports[m.ID] = report
		})
	}
	group.Wait()
	return reports
}

var errUnknownMajority = kv.Errorf(kv.Unavailable, "no majority of the voters is known to support the feature level")

// checkRaise returns an error unless the cluster may be raised. outdated contains the reports of
// the members that the member list shows below the level.
//
// A member that does not respond is no obstacle: it has no veto, and an old program stops when it
// reaches the raise in the log. But the voters that may stop must be a minority, so that lost
// responses cannot end a cluster that still runs an old release.
func checkRaise(members []kv.Member, outdated map[kv.MemberID]*kv.MemberReport) error {
	unknownVoters := 0
	for _, m := range members {
		report, isOutdated := outdated[m.ID]
		switch {
		case report != nil:
			if err := CheckRelease(m.Name, report.Version); err != nil {
				return err
			}
		case isOutdated && !m.Learner:
			unknownVoters++
		}
	}
	voters := len(slices.DeleteFunc(slices.Clone(members), func(m kv.Member) bool { return m.Learner }))
	if voters-unknownVoters <= voters/2 {
		return errUnknownMajority
	}
	return nil
}
