package simulator

import (
	"github.com/concord-kv/concord/internal/member/leader/autopilot"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Bug is a programming error that a test injects into every simulated member, to test whether the
// checks detect it. The product code contains no support for injected bugs: a Bug changes only the
// simulator's code around a member. Nil fields have no effect.
type Bug struct {
	Name string
	// Settings changes the settings of the run, so that the bug has an effect more often.
	Settings func(set *runSettings)
	// Machine wraps the state machine of a new process.
	Machine func(m *member, real replica.Machine) replica.Machine
	// Disk wraps the file system of a member.
	Disk func(fs vfs.FS) vfs.FS
	// BeforeStart is called before a member restarts.
	BeforeStart func(m *member)
	// StartFacts modifies what a starting member has found in its data directory, before
	// start.Decide chooses how the member starts.
	StartFacts func(f *start.Facts)
	// Input and Output inject a bug by modifying the inputs and outputs of core.Core. Output
	// runs after the simulator has checked the original output.
	Input  func(p *process, in *core.Input)
	Output func(p *process, out *core.Output)
	// AutopilotView modifies the input of the autopilot, which manages the cluster membership.
	// SplitAction replaces one action of the autopilot by several actions.
	AutopilotView func(p *process, v *autopilot.View)
	SplitAction   func(a *autopilot.Action) []*autopilot.Action
	replica       replicaBug
}

func (b *Bug) splitAction(a *autopilot.Action) []*autopilot.Action {
	if b.SplitAction != nil {
		return b.SplitAction(a)
	}
	return []*autopilot.Action{a}
}

func (b *Bug) decide(f start.Facts, o start.Options) start.Decision {
	if b.StartFacts != nil {
		b.StartFacts(&f)
	}
	return start.Decide(f, o)
}

// replicaBug selects bugs to inject into the simulated goroutines of replica.Replica.
type replicaBug struct {
	// ackBeforeWrite is a bug that acknowledges a log write to core.Core before the write has
	// started.
	ackBeforeWrite bool
	// skipReadIndex serves linearizable reads without a read index. readBeforeApply serves them
	// before the read index is applied. ignoreLeaseTime serves leader reads after the read lease
	// has expired.
	skipReadIndex, readBeforeApply, ignoreLeaseTime bool
	// retryUnknown is a bug that repeats proposals whose outcome is unknown, so they can be
	// executed twice.
	retryUnknown bool
	// revokeWithoutTerm is a bug that revokes expired leases without checking the leader's term.
	// The revocation can then take effect after the leader has been replaced.
	revokeWithoutTerm bool
	// addVoters is a bug that adds new members as voters immediately, without first making them
	// learners.
	addVoters bool
	// skipJournalSync is a bug that writes snapshots without first syncing the journal, which
	// stores the history of changes.
	skipJournalSync bool
	// uncheckedRemovals makes the leader accept every removal and demotion of a voter, even if no
	// working majority remains.
	uncheckedRemovals bool
}
