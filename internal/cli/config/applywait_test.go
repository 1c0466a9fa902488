package config

import (
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/keys/report"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

func TestRefusalEndsTheWaitUnlessAnUndoCanFollow(t *testing.T) {
	const written = 7
	refusal := seenReader{ConfigReader: kv.ConfigReader{ID: wiring.RefusalID + "1", Prefixes: []string{"a/"}}}
	elsewhere := seenReader{ConfigReader: kv.ConfigReader{ID: wiring.RefusalID + "2", Prefixes: []string{"b/"}}}
	pending := seenReader{ConfigReader: kv.ConfigReader{ID: "1", Name: "web", Prefixes: []string{"a/"}, Revision: written - 1}}
	gone := seenReader{ConfigReader: pending.ConfigReader, gone: true}
	for name, c := range map[string]struct {
		readers []seenReader
		undoIf  []string
		final   bool
	}{
		"only a refusal":             {readers: []seenReader{refusal}, final: true},
		"a pending reader":           {readers: []seenReader{refusal, pending}, final: true},
		"undo for another reader":    {readers: []seenReader{refusal, pending}, undoIf: []string{"db"}, final: true},
		"undo for a pending reader":  {readers: []seenReader{refusal, pending}, undoIf: []string{"web"}},
		"undo for a vanished reader": {readers: []seenReader{refusal, gone}, undoIf: []string{"web"}},
		"a refusal for other keys":   {readers: []seenReader{elsewhere, pending}},
	} {
		r := rollout{applyOptions: &applyOptions{undoIf: c.undoIf}, readers: c.readers}
		v := r.judge(map[string]kv.Revision{"a/n": written}, written)
		if v.final() != c.final {
			t.Errorf("%s: final is %v, want %v", name, v.final(), c.final)
		}
	}
}

func TestRejectionEndsTheWaitForTurnsOfItsProgram(t *testing.T) {
	const written = 7
	reader := func(name, caller string, rejected int64, reason string) seenReader {
		return seenReader{ConfigReader: kv.ConfigReader{
			Name: name, Caller: caller, Prefixes: []string{"a/"}, Revision: 1, Rejected: rejected, Reason: reason,
		}}
	}
	waiting := reader("web", "prod", 0, report.WaitingReason)
	for name, c := range map[string]struct {
		other  seenReader
		undoIf []string
		final  bool
	}{
		"all wait":                       {other: waiting, undoIf: []string{"web"}},
		"a rejection":                    {other: reader("web", "prod", written, "failed"), final: true},
		"a rejection with another token": {other: reader("web", "test", written, "failed"), final: true},
		"an earlier rejection":           {other: reader("web", "prod", written-1, "failed")},
		"a rejection of another program": {other: reader("db", "prod", written, "failed")},
		"an undo can follow":             {other: reader("web", "test", written, "failed"), undoIf: []string{"web@prod"}},
	} {
		r := rollout{applyOptions: &applyOptions{undoIf: c.undoIf}, readers: []seenReader{waiting, c.other}}
		v := r.judge(map[string]kv.Revision{"a/n": written}, written)
		if v.final() != c.final || v.undo {
			t.Errorf("%s: final is %v and undo is %v, want %v and false", name, v.final(), v.undo, c.final)
		}
	}
}

// After a deletion, no key is newer than the revision of the reader.
func TestRepetitionWaitsFromTheQueueUntilTheVerdict(t *testing.T) {
	r := rollout{applyOptions: &applyOptions{}, readers: make([]seenReader, 1), lastApplied: 7}
	for _, step := range []struct {
		name     string
		revision int64
		reason   string
		accepted int
	}{
		{"waiting", 5, report.WaitingReason, 0},
		{"settling", 5, report.SettlingReason, 0},
		{"settled", 9, "", 1},
		{"waiting with other keys", 9, report.WaitingReason, 1},
		{"settling with other keys", 9, report.SettlingReason, 1},
	} {
		r.readers[0].update(&kv.ConfigReader{Name: "web", Prefixes: []string{"a/"}, Revision: step.revision, Reason: step.reason})
		v := r.judge(map[string]kv.Revision{"a/n": 3}, 0)
		if v.accepted != step.accepted || v.pending != 1-step.accepted {
			t.Errorf("%s: %d accepted and %d pending, want %d accepted", step.name, v.accepted, v.pending, step.accepted)
		}
	}
}

// An instance dies in its turn. Another one on the same host has accepted the change.
func TestInstanceThatTakesTurnsIsNoSuccessor(t *testing.T) {
	const written = 7
	instance := func(pid string, revision int64, reason string) *kv.ConfigReader {
		return &kv.ConfigReader{Name: "web", Instance: "host, pid " + pid, Prefixes: []string{"a/"}, Revision: revision, Reason: reason}
	}
	for name, c := range map[string]struct {
		deadReason, otherReason string
		otherIsNew, succeeds    bool
	}{
		"the dead one has waited":  {deadReason: report.WaitingReason},
		"the other one has waited": {otherReason: report.WaitingReason},
		"a new start":              {deadReason: report.WaitingReason, otherIsNew: true, succeeds: true},
		"no turns":                 {succeeds: true},
	} {
		dead, other := seenReader{}, seenReader{isNew: c.otherIsNew}
		dead.update(instance("1", 1, c.deadReason))
		dead.gone = true
		other.update(instance("2", 1, c.otherReason))
		other.update(instance("2", written, ""))
		r := rollout{applyOptions: &applyOptions{}, readers: []seenReader{dead, other}}
		v := r.judge(map[string]kv.Revision{"a/n": written}, written)
		if succeeds := len(v.unsettled) == 0; succeeds != c.succeeds {
			t.Errorf("%s: the rollout succeeds: %v, want %v", name, succeeds, c.succeeds)
		}
	}
}

func TestNewInstanceEndsCrashLoop(t *testing.T) {
	const written = 7
	instance := kv.ConfigReader{Name: "web", Instance: "host, pid 1", Prefixes: []string{"a/"}, Revision: 1}
	dead := seenReader{ConfigReader: instance, gone: true}
	failedStart := seenReader{ConfigReader: instance, gone: true, isNew: true}
	instance.Revision = written
	started := seenReader{ConfigReader: instance, isNew: true}
	for name, c := range map[string]struct {
		readers []seenReader
		missing int
	}{
		"no new start":     {readers: []seenReader{dead, dead, dead}, missing: 3},
		"one new start":    {readers: []seenReader{dead, dead, dead, started}},
		"a second attempt": {readers: []seenReader{dead, failedStart, started}},
	} {
		r := rollout{applyOptions: &applyOptions{}, readers: c.readers}
		v := r.judge(map[string]kv.Revision{"a/n": written}, written)
		if len(v.unsettled) != c.missing {
			t.Errorf("%s: %d instances are missing, want %d", name, len(v.unsettled), c.missing)
		}
	}
}

// A report names the revision at which its program has read the keys. With turns, that is a write
// of the lock, whose undo would let the next instance try the values.
func TestRejectionNamesTheRevisionOfTheChange(t *testing.T) {
	rejecting := seenReader{ConfigReader: kv.ConfigReader{Name: "web", Prefixes: []string{"a/"}, Rejected: 9, Reason: "failed"}}
	r := rollout{applyOptions: &applyOptions{}, readers: []seenReader{rejecting}}
	for written, want := range map[kv.Revision]string{7: "has rejected revision 7: failed", 0: "has rejected the stored values: failed"} {
		v := r.judge(map[string]kv.Revision{"a/n": 7}, written)
		if len(v.problems) != 1 || !strings.HasSuffix(v.problems[0], want) {
			t.Errorf("got %q, want %q", v.problems, want)
		}
	}
}
