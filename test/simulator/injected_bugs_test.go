package simulator

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// injectedBugs contains programming errors that the checks must detect. seed is the first seed that
// detects the bug: the test starts with it, and continues with later seeds if the seed no longer
// does. It fails after the virtual time budget.
var injectedBugs = []struct {
	Bug
	seed   uint64
	budget time.Duration
	faults []string // the only faults; empty: selected by the seed
}{
	{Bug{Name: "log write acknowledged before fsync", replica: replicaBug{ackBeforeWrite: true}}, 1, 6 * time.Minute, nil},
	{Bug{Name: "vote not persisted", Output: forgetVote}, 5, 30 * time.Minute, crashes},
	{Bug{Name: "hard state not persisted", Output: forgetState}, 12, 30 * time.Minute, crashes},
	{Bug{Name: "read without read index", replica: replicaBug{skipReadIndex: true}}, 1, 6 * time.Minute, nil},
	{Bug{Name: "read before apply", replica: replicaBug{readBeforeApply: true}}, 2, 6 * time.Minute, nil},
	{Bug{Name: "leader read after the end of the read lease", Settings: leaderReads, replica: replicaBug{ignoreLeaseTime: true}}, 3, 30 * time.Minute, nil},
	{Bug{Name: "proposal retried after unknown outcome", Settings: manySnapshots, replica: replicaBug{retryUnknown: true}}, 4, 2 * time.Hour, nil},
	{Bug{Name: "lease expired by an old leader", Settings: manyLeases, replica: replicaBug{revokeWithoutTerm: true}}, 6, 2 * time.Hour, []string{"pause", "isolate"}},
	{Bug{Name: "entry applied twice after restart", Machine: wrapMachine(func(b *buggyMachine) { b.applyTwice = b.member.generation > 2 })}, 1, 30 * time.Minute, nil},
	{Bug{Name: "failed transaction creates a revision", Machine: wrapMachine(func(b *buggyMachine) { b.extraRevision = true })}, 1, 6 * time.Minute, nil},
	{Bug{Name: "commands applied in random order", Machine: wrapMachine(func(b *buggyMachine) { b.shuffle = true })}, 1, 6 * time.Minute, nil},
	{Bug{Name: "local clock used in apply", Machine: wrapMachine(func(b *buggyMachine) { b.clockOffset = int64(b.member.number) })}, 1, 6 * time.Minute, nil},
	{Bug{Name: "command skipped on one member", Machine: wrapMachine(func(b *buggyMachine) { b.skipLast = b.member.number == 0 })}, 1, 6 * time.Minute, nil},
	{Bug{Name: "snapshot without leases", Settings: manySnapshots, Machine: wrapMachine(func(b *buggyMachine) { b.dropLeases = true })}, 1, 30 * time.Minute, nil},
	{Bug{Name: "snapshot of an older state", Settings: manySnapshots, Machine: wrapMachine(func(b *buggyMachine) { b.previousSnapshot = true })}, 1, 30 * time.Minute, nil},
	{Bug{Name: "snapshot without a sync of the journal", Settings: manySnapshotsWithHistory, replica: replicaBug{skipJournalSync: true}}, 2, 2 * time.Hour, []string{"power"}},
	{Bug{Name: "fsync retried after an error", Disk: wrapDisk(func(d *buggyFS) { d.retrySync = true })}, 1, 30 * time.Minute, nil},
	{Bug{Name: "directory without fsync", Settings: smallSegments, Disk: wrapDisk(func(d *buggyFS) { d.skipDir = true })}, 1, time.Hour, nil},
	{Bug{Name: "log without fsync", Disk: wrapDisk(func(d *buggyFS) { d.skipSync = true })}, 1, 6 * time.Minute, nil},
	{Bug{Name: "damaged log truncated", BeforeStart: truncateDamage}, 1, 30 * time.Minute, nil},
	{Bug{Name: "recorded loss of entries forgotten", StartFacts: forgetLoss}, 1, time.Hour, []string{"old-copy"}},
	{Bug{Name: "missing log taken for a new one", StartFacts: assumeLog}, 3, time.Hour, []string{"delete"}},
	{Bug{Name: "fast clock on one member", Input: fastClock}, 2, 30 * time.Minute, nil},
	{Bug{Name: "dead voter removed before its replacement is promoted", Settings: withAutopilot, SplitAction: removeBeforePromote}, 1, 2 * time.Hour, nil},
	{Bug{Name: "voter removed just after an election", Settings: withAutopilot, AutopilotView: ignoreLeaderStart}, 1, 2 * time.Hour, nil},
	{Bug{Name: "voter replaced although its old process runs", Settings: withAutopilot, AutopilotView: ignoreOldMember}, 1, 2 * time.Hour, nil},
	{Bug{Name: "new members join as voters", Settings: withAutopilot, replica: replicaBug{addVoters: true}}, 1, 2 * time.Hour, nil},
	{Bug{Name: "learners promoted one by one", Settings: singleMember, SplitAction: promoteSeparately}, 1, 30 * time.Minute, []string{"join"}},
	{reuseReadID(Bug{Name: "read index ID reused", Settings: slowNetwork}), 2, 5 * time.Hour, nil},
}

var crashes = []string{"kill", "power", "power-in-write", "isolate"}

// TestInjectedBugs checks that the simulation detects each injected bug.
func TestInjectedBugs(t *testing.T) {
	need.Long(t)
	for _, p := range injectedBugs {
		t.Run(p.Name, func(t *testing.T) {
			t.Parallel()
			virtual, began := time.Duration(0), time.Now()
			for seed := p.seed; virtual < p.budget; seed++ {
				res := Run(Options{Seed: seed, Bug: &p.Bug, Members: *flagNodes, Faults: p.faults})
				virtual += res.Virtual
				if res.Err != nil {
					if seed != p.seed {
						t.Logf("seed %d no longer detects this bug: change the table to seed %d", p.seed, seed)
					}
					t.Logf("detected by seed %d after %v (%v): %.200s", seed, virtual.Round(time.Second), time.Since(began).Round(time.Millisecond), res.Err)
					return
				}
			}
			t.Errorf("not detected in %v of virtual time", virtual)
		})
	}
}

func manySnapshots(set *runSettings) { set.replica.snapshotBytes, set.replica.catchUpBytes = 1<<10, 1 }

func manySnapshotsWithHistory(set *runSettings) {
	manySnapshots(set)
	set.level = machine.HistoryLevel
}

func manyLeases(set *runSettings) { set.workload.leaseHolders = 5 }

func smallSegments(set *runSettings) { set.replica.segmentBytes = 4 << 10 }

func slowNetwork(set *runSettings) {
	manyLeaderReads(set)
	set.replica.readLease, set.workload.readLevels = false, []kv.ReadLevel{kv.Strong}
	set.network.duplicateRate, set.network.latency, set.workload.watchers = 0.2, 2*time.Millisecond, 0
}

func forgetLoss(f *start.Facts) { f.File.LogLost = false }

func assumeLog(f *start.Facts) { f.HasLog = true }

func forgetVote(_ *process, out *core.Output) {
	for i := range out.Writes {
		out.Writes[i].Batch.State.Vote = 0
	}
}

func forgetState(_ *process, out *core.Output) {
	for i := range out.Writes {
		if len(out.Writes[i].Batch.Entries) == 0 {
			out.Writes[i].Batch.State = raftlog.HardState{}
		}
	}
}

// fastClock doubles the speed of the clock of the first core. Therefore, the member uses its read
// lease for too long.
func fastClock(p *process, in *core.Input) {
	if p.member.number == 0 {
		in.Now = p.member.clockStart + 2*(in.Now-p.member.clockStart)
	}
}

// reuseReadID uses one ID for all read index requests of a process, and accepts every response as
// the response to the current request.
func reuseReadID(b Bug) Bug {
	keys := map[*process][]byte{}
	b.Output = func(p *process, out *core.Output) {
		for i := range out.Messages {
			m := &out.Messages[i]
			if rm := readIndexMessage(m.Payload, raftpb.MsgReadIndex); rm != nil {
				keys[p] = rm.Entries[0].Data
				rm.Entries[0].Data = make([]byte, len(keys[p]))
				m.Payload = encodeMessage(rm)
			}
		}
	}
	b.Input = func(p *process, in *core.Input) {
		if in.Kind != core.InputMessage || keys[p] == nil {
			return
		}
		if rm := readIndexMessage(in.Payload, raftpb.MsgReadIndexResp); rm != nil {
			rm.Entries[0].Data = keys[p]
			in.Payload = encodeMessage(rm)
		}
	}
	return b
}

// plainMessage is the first byte of a message that contains only a raftpb.Message.
const plainMessage = 1

func readIndexMessage(payload []byte, want raftpb.MessageType) *raftpb.Message {
	m := &raftpb.Message{}
	if payload[0] != plainMessage || proto.Unmarshal(payload[1:], m) != nil || m.GetType() != want {
		return nil
	}
	return m
}

func encodeMessage(m *raftpb.Message) []byte {
	b, err := proto.MarshalOptions{}.MarshalAppend([]byte{plainMessage}, m)
	if err != nil {
		panic(err)
	}
	return b
}
