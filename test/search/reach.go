package search

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
)

// mechanism is an automatic action of a member, such as an election or a repair. The test
// recognizes it by a text in the member's log output.
type mechanism struct {
	name string
	// evidence is the text that a member logs when it performs this action. It appears in the log
	// message or in its attribute "reason".
	evidence string
}

var mechanisms = []mechanism{
	{"election after a timeout", "no leader was heard within the election timeout"},
	{"election after a closed connection", "the connection to the previous leader was closed"},
	{"resignation", "leadership given up"},
	{"transfer because of links", "cannot reach all voters"},
	{"transfer because of a stalled disk", "disk stalled"},
	{"transfer because of a slow disk", "disk too slow"},
	{"transfer to the leader zone", "the leader is not in zone"},

	{"formation", "cluster formed"},
	{"join", "joined the cluster as a learner"},
	{"promotion", "caught up: promoted"},
	{"vote for a member that has rejoined", "has rejoined without its data and has caught up"},
	{"handover of a vote at a stop", "takes its vote"},
	{"replacement of a dead voter", "replaces it"},
	{"demotion of extra voters", "the vote, because the cluster has"},
	{"move of a vote between zones", "to spread the voters over the zones"},
	{"removal of a dead learner", "and is not a voter: removed"},

	{"transfer of a snapshot", "receiving a snapshot from the leader"},
	{"installation of a snapshot at the start", "installing a snapshot that was received before the last stop"},
	{"rejoin after an absence", "the cluster removed this member while it was absent"},
	{"healing", "the data is damaged; joining with a new member ID"},
	{"discard with --rejoin", "the data directory cannot be used; renaming it"},
	{"repair of the log or a snapshot", "the damaged data was replaced"},
	{"repair of member.json", "writing the damaged or missing file"},
	{"rejection of writes on a full disk", "the disk of the data directory is full"},
	{"rejection of writes at the memory limit", "memory limit reached"},
	{"quarantine", "the data of this member differs from the data of a majority"},
	{"quarantine after lost writes", "this member has committed entries that the leader lacks"},
	{"quarantine of a member that is ahead", "a member has applied entries that the leader lacks"},
}

func (m mechanism) counter() string { return "mechanism: " + m.name }

const (
	pausedReplica   = "a replica was paused"
	toleranceTested = "voters were killed to test the status"
	trialEnded      = "a slow leader has stepped down"
	journalRead     = "the journal was read"
	backupRebuilt   = "a scheduled backup was restored"
	historiesMet    = "a member has met a leader that lacks its writes"
	tokenRevoked    = "a revoked token was rejected"
	tokenExpired    = "an expired token was rejected"
	userRejected    = "a user without a permission was rejected"
	addedByHand     = "an operator has added a member"
	secondClaim     = "an empty disk has claimed a used ID"
	cloneRefused    = "a clone was refused"
	strayReported   = "a stray cluster was reported"
)

// These constants name actions of a member that produce no log message. The test detects them by
// observing the disk or the network.
const (
	transferAtStop  = "mechanism: transfer at a stop"
	incompleteWrite = "mechanism: start after an incomplete write"
	spaceFreed      = "mechanism: freeing of disk space"
)

// diskLimiter is the name of the loop in which a member frees disk space.
const diskLimiter = "limitDiskUse"

// states lists rare situations that a long test run must reach at least once. A missing one reveals
// a bug in the test: a simulated client or a fault injection silently does nothing.
var states = []string{
	pausedReplica, "request of a network client", "a client has held a lock", "a worker has finished a job", tokenRevoked,
	"a lease has expired", "a progress request was answered", "a compaction has ended a watch", "successful recovery", "restore",
	"fault at a " + string(receivedSnapshot), "fault at a " + string(wonElection), "fault at a " + string(membershipChange),
	"fault at a " + string(lateChange), "fault at a " + string(newTerm), toleranceTested, journalRead, backupRebuilt, tokenExpired, historiesMet,
	"successful leave", "successful remove", "successful demote", "successful move-leader", "successful change-voters",
	"successful compaction", "successful snapshot", "successful quota", "successful schema", "successful purge",
	"successful cut-transfer", userRejected, addedByHand, cloneRefused, secondClaim, trialEnded,
	transferAtStop, spaceFreed, // incompleteWrite and strayReported are too rare to be required
}

// checkReach checks the coverage of a series of scenarios. Each expected mechanism, such as an
// election, and each expected state must have occurred at least once.
func checkReach(counts map[string]int) error {
	var missing []string
	for _, m := range mechanisms {
		if counts[m.counter()] == 0 {
			missing = append(missing, m.name)
		}
	}
	for _, state := range states {
		if counts[state] == 0 {
			missing = append(missing, state)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("the campaign has never reached: %s", strings.Join(missing, "; "))
	}
	return nil
}

// quarantineEnded is the text that a member logs when it serves requests again after a data
// mismatch. The test watches the log because the member may serve too briefly for a client to
// notice.
const quarantineEnded = "the data mismatch has ended"

// lostWrites is the text that a member logs when it has committed entries that the leader lacks.
const lostWrites = "acknowledged writes were lost"

// observedLog reads the log of a process.
type observedLog struct {
	slog.Handler
	process *process
	report  *report
	raft    *raftChecker
}

func (o observedLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	o.Handler = o.Handler.WithAttrs(attrs)
	return o
}

func (o observedLog) Handle(ctx context.Context, r slog.Record) error {
	text := r.Message
	r.Attrs(func(a slog.Attr) bool {
		isResult := a.Key == "reason" && r.Level == slog.LevelInfo // a warning has the reason for a change that has failed
		if isResult {
			text += " " + a.Value.String()
		}
		return true
	})
	for _, m := range mechanisms {
		if strings.Contains(text, m.evidence) {
			o.report.count(m.counter())
		}
	}
	if strings.Contains(text, lostWrites) && !o.raft.isSuspended() {
		o.report.fail("%s reports a loss that has not happened: %s", o.process.machine.name, text)
	}
	if strings.Contains(text, quarantineEnded) && o.process.differs.Load() {
		o.report.fail("%s serves again, although its data still differs", o.process.machine.name)
	}
	return o.Handler.Handle(ctx, r)
}
