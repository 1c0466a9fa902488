package search

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest/lincheck"
	"github.com/concord-kv/concord/test/harness/need"
)

// Each checker has a control, in which it must fail.

func wantFinding(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("finding: %v\nwant: %s", err, want)
	}
}

// runControl runs a cluster of three members with one fault that breaks the conditions of the
// guarantees.
func runControl(t *testing.T, begin func(*action)) (r *report, dir string) {
	t.Helper()
	only := step{at: time.Second, faults: []plannedFault{{fault: &fault{name: "control", begin: begin}}}}
	s := scenario{
		settings: settings{founders: 3, level: 4, latency: time.Millisecond},
		rounds:   []round{{pause: 500 * time.Millisecond, steps: []step{only}}},
	}
	dir = t.TempDir()
	return run(t, s, dir), dir
}

// whileAllStopped calls f for each machine while no member runs.
func whileAllStopped(a *action, f func(*machine) error) {
	for _, m := range a.planned() {
		defer m.hold()()
		<-m.terminate()
	}
	for _, m := range a.planned() {
		if err := f(m); err != nil {
			a.report.fail("control: %v", err)
		}
	}
}

func TestOldCopiesOnAllMembersAreFound(t *testing.T) {
	r, dir := runControl(t, func(a *action) {
		a.later(func() {
			copies := map[*machine]*vfs.Mem{}
			whileAllStopped(a, func(m *machine) error {
				copies[m] = new(vfs.Mem)
				return copyData(m.disk, copies[m])
			})
			time.Sleep(10 * time.Second)
			whileAllStopped(a, func(m *machine) error {
				return errors.Join(removeDurably(m.disk, dataDir), copyData(copies[m], m.disk))
			})
		})
	})
	wantFinding(t, r.err(), "two entries are committed")
	wantFinding(t, r.err(), "history of the clients")
	for _, name := range []string{"scenario.txt", "log.txt", "history.txt"} {
		if data, err := os.ReadFile(filepath.Join(dir, name)); len(data) == 0 {
			t.Errorf("the evidence %s is empty (error: %v)", name, err)
		}
	}
}

func TestEndWithoutCauseIsFound(t *testing.T) {
	need.Long(t)
	r, _ := runControl(t, func(a *action) {
		a.whileDown(func(s *machineState) {
			s.damaged = false
			if err := removeDurably(a.target.disk, path.Join(dataDir, "wal")); err != nil {
				t.Error(err)
			}
		})
		isolate(&action{cluster: a.cluster, target: a.target, lasts: 30 * time.Second, tasks: a.tasks}) // so that it cannot heal
	})
	wantFinding(t, r.err(), "n1 has ended without a cause")
}

func TestLastingFailureIsFound(t *testing.T) {
	need.Long(t)
	r, _ := runControl(t, func(a *action) { a.net.Partition(map[string]int{a.target.addr: 1}) })
	wantFinding(t, r.err(), "has not regained its shape")
}

func TestMemberListControls(t *testing.T) {
	running := map[kv.MemberID]bool{1: true, 2: true, 3: true}
	for want, members := range map[string][]kv.Member{
		"does not run":        {{ID: 1}, {ID: 2}, {ID: 3, Learner: true}, {ID: 4}},
		"only 2 of 3":         {{ID: 1}, {ID: 2}},
		"2 of 3 members vote": {{ID: 1}, {ID: 2}, {ID: 3, Learner: true}},
	} {
		_, err := checkMembers(members, running, 3)
		wantFinding(t, err, want)
	}
}

func TestRaftControls(t *testing.T) {
	message := func(kind raftpb.MessageType, to uint64) *raftpb.Message {
		return &raftpb.Message{Type: &kind, From: new(uint64(1)), To: &to, Term: new(uint64(5)), Index: new(uint64(9)), LogTerm: new(uint64(4))}
	}
	for want, events := range map[string]func(*raftChecker){
		"two entries are committed at index 7": func(r *raftChecker) {
			r.applied("n1", 7, appliedEntry{term: 2, checksum: 1})
			r.applied("n2", 7, appliedEntry{term: 2, checksum: 2})
		},
		"the state of n2 at index 7": func(r *raftChecker) {
			r.hashed("n1", 7, 1)
			r.hashed("n2", 7, 2)
		},
		"votes twice in term 5": func(r *raftChecker) {
			r.sent("n1", 0, message(raftpb.MsgVote, 2))
			r.sent("n1", 0, message(raftpb.MsgVoteResp, 3))
		},
		"again, although its log was deleted": func(r *raftChecker) {
			r.forbid(1, "its log was deleted")
			r.sent("n1", 0, message(raftpb.MsgAppResp, 2))
		},
		"campaigns without the membership changes at the indexes [8 9]": func(r *raftChecker) {
			r.applied("n2", 8, appliedEntry{term: 4, changesMembers: true})
			r.applied("n2", 9, appliedEntry{term: 4, changesMembers: true})
			r.sent("n1", 7, message(raftpb.MsgPreVote, 2))
		},
	} {
		r := newReport(slog.New(slog.DiscardHandler))
		events(newRaftChecker(r))
		wantFinding(t, r.err(), want)
	}
}

func TestHistoryControls(t *testing.T) {
	put := func(revision kv.Revision, value string) watchBatch {
		return watchBatch{revision: revision, changes: []change{{revision: revision, key: "k", value: value}}}
	}
	watch := func(batches ...watchBatch) watchRecord { return watchRecord{start: 2, batches: batches} }
	write := lincheck.Operation{Kind: lincheck.Put, Key: "k", Value: "a", Call: 1, Return: 2, Answer: lincheck.Answer{Revision: 2}}
	emptyRead := lincheck.Operation{Kind: lincheck.Get, Key: "k", Call: 3, Return: 4, Answer: lincheck.Answer{Revision: 2}}
	for want, control := range map[string]struct {
		operations []lincheck.Operation
		watches    []watchRecord
		expiries   []expiry
	}{
		"not linearizable":               {operations: []lincheck.Operation{write, emptyRead}},
		"revision 4 instead of 3":        {watches: []watchRecord{watch(put(2, "a"), put(4, "b"))}},
		"revision 2 instead of 3":        {watches: []watchRecord{watch(put(2, "a"), put(2, "a"))}},
		"progress to revision 3":         {watches: []watchRecord{watch(put(2, "a"), watchBatch{revision: 3})}},
		"ended by the compaction":        {watches: []watchRecord{{start: 5, compacted: 4}}},
		"already executed at revision 2": {watches: []watchRecord{watch(put(2, valuePrefix), put(3, valuePrefix))}},
		"watches differ":                 {watches: []watchRecord{watch(put(2, "a")), watch(put(2, "b"))}},
		"the watches have delivered":     {operations: []lincheck.Operation{write}, watches: []watchRecord{watch(put(2, "b"))}},
		"but has expired within 1.9s":    {expiries: []expiry{{ttl: 2 * time.Second, age: 1900 * time.Millisecond}}},
	} {
		h := newHistory()
		h.watches, h.expiries = control.watches, control.expiries
		for _, o := range control.operations {
			h.operations.Add(o)
		}
		wantFinding(t, h.check(), want)
	}
}

func TestRejectedWriteControl(t *testing.T) {
	h := newHistory()
	h.reject(kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Value: []byte(valuePrefix)}}}, kv.ErrKeyNotFound)
	h.seen = []change{{revision: 2, key: "k", value: valuePrefix}}
	wantFinding(t, h.check(), "despite its final error")
}

func TestKeyWatchControls(t *testing.T) {
	all := map[kv.Revision][]change{2: {{revision: 2, key: "k"}}, 3: {{revision: 3, key: "other"}}, 4: {{revision: 4, key: "other"}}}
	for want, record := range map[string]watchRecord{
		"omitted the change at revision 2": {batches: []watchBatch{{revision: 1}, {revision: 3}}},
		"revision 2 after 3":               {batches: []watchBatch{{revision: 3}, {revision: 2}}},
		"the watches have delivered":       {batches: []watchBatch{{revision: 2}, {revision: 3, changes: []change{{revision: 3, key: "k"}}}}},
		"has missed no event":              {batches: []watchBatch{{revision: 2}}, compacted: 4},
	} {
		wantFinding(t, keyWatch{watchRecord: record, key: "k", memberSawAll: true}.check(all), want)
	}
}

func TestLockControls(t *testing.T) {
	for want, events := range map[string]func(*lockChecker) error{
		"has two holders": func(l *lockChecker) error {
			l.acquired("lock", holder{ctx: t.Context(), token: 2})
			l.acquired("lock", holder{ctx: t.Context(), token: 3})
			return l.report.err()
		},
		"has gone from 3 to 2": func(l *lockChecker) error {
			l.acquired("lock", holder{ctx: t.Context(), token: 3, lease: 1})
			l.revoked[1] = true
			l.acquired("lock", holder{ctx: t.Context(), token: 2})
			return l.report.err()
		},
		"job1 has not finished": func(l *lockChecker) error {
			l.added = []string{"job1"}
			return l.checkFinished()
		},
	} {
		wantFinding(t, events(newLockChecker(newReport(slog.New(slog.DiscardHandler)))), want)
	}
}

// Without authentication, a revocation has no effect.
func TestWorkingRevokedTokenIsFound(t *testing.T) {
	disable := &fault{name: "control", begin: func(a *action) {
		a.command("control", a.target, func(ctx context.Context, n *member.Node) error {
			_, err := n.Capabilities().Auth.DisableAuth(ctx)
			return err
		})
		a.undo(func() {})
	}}
	r := run(t, scenario{
		settings: settings{founders: 1, level: 4, latency: time.Millisecond, servers: true, auth: true},
		rounds:   []round{{pause: time.Second, steps: []step{{faults: []plannedFault{{fault: disable, lasts: 10 * time.Second}}}}}},
	}, t.TempDir())
	wantFinding(t, r.err(), "a revoked token still works: {read:true wrote:true watched:true}")
}

func TestDisasterControls(t *testing.T) {
	wantFinding(t, checkRecovery(kv.Status{Keys: 11, Applied: 18}, kv.Status{Keys: 1, Applied: 9}), "but its preview has shown")
	wantFinding(t, checkBackup(kv.Status{Revision: 4}, 5), "was acknowledged before its start")

	r, _ := runControl(t, func(a *action) {
		a.command("control", a.target, func(ctx context.Context, n *member.Node) error {
			var intact bytes.Buffer
			err := n.Backup(ctx, &intact)
			a.report.fail("%v", checkRefusal(intact.Bytes()))
			return err
		})
	})
	wantFinding(t, r.err(), "a backup with a changed bit was loaded")
}

func TestBoundsControls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.DiscardHandler)
		c := newCluster(scenario{}, log, newReport(log))
		m := c.addMachine()
		if err := errors.Join(m.disk.MkdirAll(dataDir), m.disk.WriteFile(dataDir+"/large", nil)); err != nil {
			t.Fatal(err)
		}
		file, err := m.disk.OpenFile(dataDir+"/large", os.O_RDWR)
		if err != nil || file.Truncate(maxDiskUse+1) != nil {
			t.Fatal("cannot grow the file", err)
		}
		wantFinding(t, c.checkBounds(), "the data directory of n1 has")

		c.net.Listen(m.addr)
		conn, err := c.net.Dial(t.Context(), "sender", m.addr)
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(2*time.Second, func() { _, _ = conn.Write(make([]byte, 4*maxIdleTraffic)) })
		wantFinding(t, c.checkBounds(), "bytes per second")
	})
}

func TestLogControls(t *testing.T) {
	r, p := newReport(slog.New(slog.DiscardHandler)), &process{machine: &machine{name: "n1"}}
	p.differs.Store(true)
	log := slog.New(observedLog{Handler: slog.NewTextHandler(io.Discard, nil), process: p, report: r, raft: newRaftChecker(r)})
	log.Warn(quarantineEnded)
	wantFinding(t, r.err(), "serves again")
	log.Error(lostWrites)
	wantFinding(t, r.err(), "reports a loss that has not happened")
}

func TestReachControl(t *testing.T) {
	counts := map[string]int{}
	for _, m := range mechanisms[1:] {
		counts[m.counter()] = 1
	}
	wantFinding(t, checkReach(counts), "has never reached: "+mechanisms[0].name)
}

// A reworded message would otherwise fail only the next campaign.
func TestEvidenceIsInTheProduct(t *testing.T) {
	var product strings.Builder
	for _, dir := range []string{"../../internal/member", "../../internal/replica", "../../internal/diagnosis/logged"} {
		err := filepath.WalkDir(dir, func(name string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
				return err
			}
			source, err := os.ReadFile(name)
			product.Write(source)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	others := []mechanism{{"end of a quarantine", quarantineEnded}, {"loss", lostWrites}, {spaceFreed, diskLimiter}, {"clone", cloneRefusal}}
	for _, m := range slices.Concat(mechanisms, others) {
		if !strings.Contains(product.String(), m.evidence) {
			t.Errorf("the product no longer contains %q; change the evidence for %q in reach.go", m.evidence, m.name)
		}
	}
}

func TestPairControls(t *testing.T) {
	wantFinding(t, checkPair(kv.RangeResult{KVs: []kv.KeyValue{{ModRevision: 2}, {ModRevision: 3}}}, 0), "a part of a transaction")
	wantFinding(t, checkPair(kv.RangeResult{}, 1), "has gone back")
	wantFinding(t, checkCurrent(kv.RangeResult{KVs: []kv.KeyValue{{ModRevision: 2}}}, 3), "lacks the acknowledged write")
}

func TestWatchdogControl(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ticks atomic.Int64
		var frozen atomic.Bool
		stopTicks := tick(&ticks)
		defer startWatchdog(&ticks, time.Minute, func() { frozen.Store(true) })()
		time.Sleep(5 * time.Minute)
		if frozen.Load() {
			t.Error("the watchdog has fired although time advances")
		}
		stopTicks()
		time.Sleep(3 * time.Minute)
		if !frozen.Load() {
			t.Error("the watchdog has not fired")
		}
	})
}

func TestMissingProgressIsFound(t *testing.T) {
	r, _ := runControl(t, func(a *action) {
		a.lasts = progressLimit + time.Second
		for _, m := range a.planned()[:2] {
			own := *a
			own.target = m
			hangDisk(&own)
		}
		a.later(a.checkWhileFailed)
	})
	wantFinding(t, r.err(), "have not resumed within 10s during the failure")
}

// A leader keeps its role if the disks of all other voters hang.
func TestEndlessTrialIsFound(t *testing.T) {
	need.Long(t)
	r, _ := runControl(t, func(a *action) {
		a.target = a.resolve(theLeader)
		a.minority = []*machine{a.target}
		a.voters = a.planned()
		a.lasts = trialLimit + time.Second
		for _, m := range a.healthy() {
			m.hasLed.Store(false)
			a.failMember(m, named(allFaults, "hung-disk"))
		}
		a.later(a.checkWhileSlow)
	})
	wantFinding(t, r.err(), "keeps the leadership without a commit")
}

func TestWrongToleranceIsFound(t *testing.T) {
	need.Long(t)
	r, _ := runControl(t, func(a *action) {
		a.later(func() {
			overview, err := a.target.running().node.Load().Capabilities().ClusterAdmin.Overview(context.Background())
			if err != nil {
				t.Error(err)
			}
			a.lasts = 2 * progressLimit
			kill(a) // the status is now out of date
			a.checkTolerance(&overview)
		})
	})
	wantFinding(t, r.err(), "survives 1 failure\", but writes have not resumed")
	wantFinding(t, checkStatusOfWriter(kv.Health{Survives: -1, Up: 1, Voters: 3}), "can write, but reports")
}

func TestRecordControls(t *testing.T) {
	page := func(gaps []kv.HistoryGap, revisions ...kv.Revision) (p kv.HistoryPage) {
		for _, revision := range revisions {
			p.Records = append(p.Records, kv.HistoryRecord{Revision: revision})
		}
		p.Gaps = gaps
		return p
	}
	wantFinding(t, checkRecords(page(nil, 9, 9)), "has revision 9 after 9")
	wantFinding(t, checkRecords(page([]kv.HistoryGap{{From: 8, To: 8}}, 9, 6)), "lacks revision 7")
}

func TestMissingBackupsAreFound(t *testing.T) {
	need.Long(t)
	hang := &fault{name: "control", begin: func(a *action) { a.backupDisk.hangs.Add(1) }}
	r := run(t, scenario{
		settings: settings{founders: 1, level: 4, backups: true},
		rounds:   []round{{pause: time.Second, steps: []step{{faults: []plannedFault{{fault: hang}}}}}},
	}, t.TempDir())
	wantFinding(t, r.err(), "scheduled backups, 2m0s after the recovery")
}

func TestRestoreControls(t *testing.T) {
	at, rebuilt := time.Unix(100, 0), new(series.Rebuilt)
	wantFinding(t, checkRestoredTime(at, rebuilt, time.Unix(102, 0), time.Time{}), "contains a change")
	wantFinding(t, checkRestoredTime(at, rebuilt, time.Unix(90, 0), time.Unix(94, 0)), "lacks a change")
	wantFinding(t, checkFirstRevision(kv.Status{Revision: 7}, 7), "a client has seen revision 7")
}

func TestKeyThatNeverExpiresIsFound(t *testing.T) {
	need.Long(t)
	r, _ := runControl(t, func(a *action) {
		a.command("control", a.target, func(ctx context.Context, n *member.Node) error {
			_, err := n.Put(ctx, expiringPrefix+"forever", "held")
			return err
		})
		a.undo(func() {})
	})
	wantFinding(t, r.err(), "has not expired")
}

func TestEndOfWorkingMemberIsFound(t *testing.T) {
	need.Long(t)
	r, _ := runControl(t, func(a *action) {
		a.later(a.checkWhileFailed)
		time.AfterFunc(time.Second, func() { a.crash(a.others()[0], false) })
	})
	wantFinding(t, r.err(), "n2 has worked, but was ended or removed")
}

func TestLeaderZoneControl(t *testing.T) {
	wantFinding(t, checkRolesInLeaderZone([]kv.Role{kv.LearnerRole, kv.Follower}), "not in the leader zone")
}

// fixedTransport accepts all messages or none.
type fixedTransport struct {
	replica.Transport
	accepts bool
}

func (f fixedTransport) Send(uint64, replica.Channel, []byte) bool { return f.accepts }

// Late acknowledgements of a stopped follower make the leader try the same entries again. These
// attempts use no bandwidth.
func TestOnlyQueuedCopiesOfEntriesCount(t *testing.T) {
	probe := &raftpb.Message{Type: raftpb.MsgApp.Enum(), Entries: []*raftpb.Entry{{}}}
	payload, err := proto.MarshalOptions{}.MarshalAppend([]byte{wireRaft}, probe)
	if err != nil {
		t.Fatal(err)
	}
	sendCopies := func(link fixedTransport) error {
		checker := newRaftChecker(newReport(slog.New(slog.DiscardHandler)))
		observed := observedTransport{Transport: link, process: &process{machine: &machine{name: "n1"}}, raft: checker}
		for range maxCopies + 1 {
			observed.Send(2, 0, payload)
		}
		return checker.report.err()
	}
	if err := sendCopies(fixedTransport{accepts: false}); err != nil {
		t.Errorf("dropped messages: %v", err)
	}
	wantFinding(t, sendCopies(fixedTransport{accepts: true}), "more than 10 times")
}
