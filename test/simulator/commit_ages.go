package simulator

import "time"

// commitAges finds the entries that a member must have stored to keep up with a leader: those that
// were committed before its election, or more than two election timeouts ago.
type commitAges struct {
	due        uint64 // the last of these entries
	recent     []commitSample
	runTime    time.Duration
	recordedAt int64
}

type commitSample struct {
	index   uint64
	runTime time.Duration
}

// record notes the leader's commit index at the virtual time now.
func (a *commitAges) record(commit uint64, now int64, election time.Duration) {
	// A longer gap is a pause of the leader, in which it sends no entries.
	a.runTime += min(time.Duration(now-a.recordedAt), election/10)
	a.recordedAt = now
	if n := len(a.recent); n == 0 || a.recent[n-1].index < commit {
		a.recent = append(a.recent, commitSample{index: commit, runTime: a.runTime})
	}
	limit := 2*election + election/2 // the leader's clock can be slow
	for len(a.recent) > 0 && a.runTime-a.recent[0].runTime > limit {
		a.due = a.recent[0].index
		a.recent = a.recent[1:]
	}
}
