package member

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// faultyMachine is a state machine that does not apply the commands that contain the text ignored.
type faultyMachine struct {
	replica.Machine
	ignored string
}

func (m faultyMachine) Apply(at replica.Position, commands [][]byte, results []any) {
	var applied [][]byte
	var positions []int // of the applied commands in commands
	for i, c := range commands {
		if !bytes.Contains(c, []byte(m.ignored)) {
			applied, positions = append(applied, c), append(positions, i)
		}
	}
	if results == nil {
		m.Machine.Apply(at, applied, nil)
		return
	}
	for i := range results {
		results[i] = kv.ErrClosed // an ignored command needs some result
	}
	got := make([]any, len(applied))
	m.Machine.Apply(at, applied, got)
	for i, position := range positions {
		results[position] = got[i]
	}
}

// ignoreCommands makes the state machine of a member ignore the commands that contain word.
func ignoreCommands(word string) Option {
	return withMachine(func(m replica.Machine) replica.Machine { return faultyMachine{m, word} })
}

// openFaulty opens a cluster. words maps the index of each faulty member to the word that its state
// machine ignores.
func openFaulty(t *testing.T, size int, words map[int]string) *testCluster {
	t.Helper()
	c := newTestCluster(t, size, Timing(20*time.Millisecond, 200*time.Millisecond))
	var group sync.WaitGroup
	for i := range size {
		var opts []Option
		if word := words[i]; word != "" {
			opts = append(opts, ignoreCommands(word))
		}
		group.Go(func() { c.start(i, opts...) })
	}
	group.Wait()
	for i := range size {
		c.waitReady(i)
	}
	return c
}

func mustPut(t *testing.T, n *Node, key string) {
	t.Helper()
	if _, err := kv.Put(t.Context(), n, key, []byte("value")); err != nil {
		t.Fatalf("put %s: %v", key, err)
	}
}

// leaderIndex returns the index of the leader. It waits until there is a leader.
func leaderIndex(c *testCluster) (leader int) {
	c.t.Helper()
	c.waitFor(func() error {
		id := c.nodes[0].Status().Leader
		leader = slices.IndexFunc(c.nodes, func(n *Node) bool { return n.id == id })
		if leader < 0 {
			return kv.ErrNoLeader
		}
		return nil
	})
	return leader
}

// checkQuarantined returns an error if a member is not quarantined.
func checkQuarantined(n *Node) error {
	if err := n.Ready(context.Background()); !errors.Is(err, kv.ErrQuarantined) {
		return fmt.Errorf("Ready returns %v, want %v", err, kv.ErrQuarantined)
	}
	return nil
}

// startWatch watches a key. It returns after the watch has started. The channel receives the error
// that ends the watch.
func startWatch(t *testing.T, n *Node, key string) <-chan error {
	ended, started := make(chan error, 1), make(chan struct{})
	go func() {
		first := true
		for _, err := range n.Watch(t.Context(), kv.WatchRequest{Key: []byte(key)}) {
			if first {
				close(started)
				first = false
			}
			if err != nil {
				ended <- err
				return
			}
		}
		ended <- nil
	}()
	<-started
	return ended
}

// checkRejectsAll checks that a quarantined member rejects all requests for keys.
func checkRejectsAll(t *testing.T, n *Node) {
	t.Helper()
	for name, call := range map[string]func() error{
		"serializable read": func() error { _, err := n.Get(t.Context(), "kept", kv.Eventual); return err },
		"linearizable read": func() error { _, err := n.Get(t.Context(), "kept", kv.Strong); return err },
		"put":               func() error { _, err := kv.Put(t.Context(), n, "more", "value"); return err },
		"watch of history": func() error {
			for _, err := range n.Watch(t.Context(), kv.WatchRequest{Key: []byte("kept"), Start: 1}) {
				return err
			}
			return nil
		},
		"leader read":    func() error { _, err := n.Get(t.Context(), "kept", kv.Leader); return err },
		"grant":          func() error { _, err := n.Grant(t.Context(), kv.Grant{TTL: time.Minute}); return err },
		"keep alive":     func() error { _, err := n.KeepAlive(t.Context(), 1); return err },
		"list of leases": func() error { _, err := n.Leases(t.Context()); return err },
		"backup":         func() error { return n.Backup(t.Context(), new(bytes.Buffer)) },
	} {
		if err := call(); !errors.Is(err, kv.ErrQuarantined) {
			t.Errorf("%s: %v, want %v", name, err, kv.ErrQuarantined)
		}
	}
}

// TestFollowerWithDifferentData checks that a follower is quarantined if its state differs, and
// that an alarm names it. It returns to the cluster only with Rejoin.
func TestFollowerWithDifferentData(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 3, map[int]string{2: "lost"})
		if leaderIndex(c) == 2 {
			c.waitFor(func() error { return c.nodes[2].MoveLeader(t.Context(), c.nodes[0].id) })
		}
		healthy, faulty := c.nodes[0], c.nodes[2]

		ended := startWatch(t, faulty, "lost")
		mustPut(t, healthy, "kept")
		mustPut(t, healthy, "lost")

		c.waitFor(func() error { return checkQuarantined(faulty) })
		if err := <-ended; !errors.Is(err, kv.ErrQuarantined) {
			t.Errorf("the watch ended with %v, want %v", err, kv.ErrQuarantined)
		}
		checkRejectsAll(t, faulty)
		mustPut(t, healthy, "on")
		checkValue(t, healthy, "lost", "value")
		want := []kv.Alarm{{Member: faulty.id, Type: kv.AlarmDataMismatch}}
		if diff := cmp.Diff(want, healthy.Alarms()); diff != "" {
			t.Errorf("alarms (-want +got):\n%s", diff)
		}
		o := overviewOf(t, healthy)
		if notes := strings.Join(o.Health().Notes, "\n"); !strings.Contains(notes, "n3 is quarantined") {
			t.Errorf("notes of the overview: %q, want one that contains %q", notes, "n3 is quarantined")
		}

		old := faulty.id
		c.close(2)
		c.start(2, ignoreCommands("lost")) // without Rejoin, the member stays quarantined
		c.waitFor(func() error { return checkQuarantined(c.nodes[2]) })
		c.close(2)
		c.open(2, Rejoin())
		if c.nodes[2].id == old {
			t.Errorf("the member has its old ID %v after Rejoin, want a new one", old)
		}
		mustPut(t, c.nodes[2], "again")
		c.waitFor(func() error {
			if a := c.nodes[0].Alarms(); len(a) > 0 {
				return fmt.Errorf("alarms %v, want none", a)
			}
			return nil
		})
	})
}

// TestLeaderWithDifferentData checks that a leader is quarantined if its state differs, and that
// another member becomes the leader.
func TestLeaderWithDifferentData(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 3, map[int]string{1: "lost"})
		faulty := c.nodes[1]
		if leader := leaderIndex(c); leader != 1 {
			c.waitFor(func() error { return c.nodes[leader].MoveLeader(t.Context(), faulty.id) })
		}
		mustPut(t, c.nodes[0], "lost")
		c.waitFor(func() error { return checkQuarantined(faulty) })
		c.waitFor(func() error {
			if leader := c.nodes[0].Status().Leader; leader == faulty.id || leader == 0 {
				return fmt.Errorf("leader %v, want another member than %v", leader, faulty.id)
			}
			return nil
		})
		mustPut(t, c.nodes[0], "on")
		mustPut(t, c.nodes[2], "and on")
	})
}

// TestNoMajorityWithEqualData checks that a cluster rejects requests for data if no majority of its
// members has the same state.
func TestNoMajorityWithEqualData(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 2, map[int]string{1: "lost"})
		mustPut(t, c.nodes[0], "kept")
		_, _ = kv.Put(t.Context(), c.nodes[0], "lost", "value") // fails if the faulty member is the leader
		c.waitFor(func() error {
			_, err := kv.Put(t.Context(), c.nodes[0], "more", "value")
			if !errors.Is(err, kv.ErrCorrupt) {
				return fmt.Errorf("put: %v, want %v", err, kv.ErrCorrupt)
			}
			return nil
		})
		if diff := cmp.Diff([]kv.Alarm{{Type: kv.AlarmCorrupt}}, c.nodes[0].Alarms()); diff != "" {
			t.Errorf("alarms (-want +got):\n%s", diff)
		}
		for _, n := range c.nodes { // neither knows whose data is wrong
			_, err := n.Get(t.Context(), "lost", kv.Strong)
			checkErr(t, "strong read", err, kv.ErrCorrupt)
			_, err = n.Range(t.Context(), kv.Range{Key: []byte("lost"), Level: kv.Eventual})
			checkErr(t, "eventual read", err, kv.ErrCorrupt)
			for _, err := range n.Watch(t.Context(), kv.WatchRequest{Key: []byte("lost"), Start: 1}) {
				checkErr(t, "watch", err, kv.ErrCorrupt)
				break
			}
			checkErr(t, "backup", n.Backup(t.Context(), io.Discard), kv.ErrCorrupt)
			_, err = n.Backups.BackupSchedule(t.Context()) // it names the backups for the repair
			checkErr(t, "schedule", err, nil)
			_, err = n.Members(t.Context())
			checkErr(t, "members", err, nil)
		}
	})
}

func appliedIndex(n *Node) uint64 { return uint64(comparedCluster{n}.LastApplied()) }

// writeEntries writes one key per log entry until n has applied the given index.
func writeEntries(t *testing.T, n *Node, until uint64) {
	t.Helper()
	for appliedIndex(n) < until {
		mustPut(t, n, "filler")
	}
}

func (c *testCluster) makeLeader(i int) {
	c.t.Helper()
	c.waitFor(func() error { return c.nodes[i].MoveLeader(c.t.Context(), c.nodes[i].id) })
}

// checkAlways repeats check during four comparisons of the members.
func checkAlways(t *testing.T, n *Node, check func() error) {
	t.Helper()
	for end := time.Now().Add(8 * n.cfg.ElectionTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if err := check(); err != nil {
			t.Fatal(err)
		}
	}
}

// checkStaysSilent checks that n keeps its alarm, as the member healthy sees it, and serves no
// read.
func checkStaysSilent(t *testing.T, n, healthy *Node) {
	t.Helper()
	hasAlarm := func() bool {
		return slices.Contains(healthy.Alarms(), kv.Alarm{Member: n.id, Type: kv.AlarmDataMismatch})
	}
	poll.Until(t, "the alarm is raised", hasAlarm)
	checkAlways(t, n, func() error {
		if !hasAlarm() {
			return errors.New("the alarm was cleared although the member differs")
		}
		return checkQuarantined(n)
	})
}

// TestQuarantineLastsWhileDataDiffers uses a log that has a retained hash from before the
// difference.
func TestQuarantineLastsWhileDataDiffers(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 3, map[int]string{2: "lost"})
		c.makeLeader(0)
		healthy, faulty := c.nodes[0], c.nodes[2]
		writeEntries(t, healthy, 300)
		mustPut(t, healthy, "lost")
		c.waitFor(func() error { return checkQuarantined(faulty) })
		checkStaysSilent(t, faulty, healthy)
		c.makeLeader(1) // it does not know the index of the difference
		checkStaysSilent(t, faulty, healthy)
	})
}

func TestWritesStayRejectedWithoutEqualMajority(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 2, map[int]string{1: "lost"})
		n := c.nodes[0]
		writeEntries(t, n, 300)
		mustPut(t, n, "lost")
		poll.Until(t, "the alarm is raised", func() bool { return len(n.Alarms()) > 0 })
		checkAlways(t, n, func() error {
			if len(n.Alarms()) == 0 {
				return errors.New("the alarm was cleared although the two members differ")
			}
			return nil
		})
	})
}

// TestMemberThatIsBehindDoesNotHideDifferentData has five voters. n5 has a full disk, and n3 has
// different data.
func TestMemberThatIsBehindDoesNotHideDifferentData(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 5, Timing(20*time.Millisecond, 300*time.Millisecond))
		disk := new(vfs.Mem)
		options := map[int][]Option{2: {ignoreCommands("lost")}, 4: {withFS(disk)}}
		var group sync.WaitGroup
		for i := range c.nodes {
			group.Go(func() { c.start(i, options[i]...) })
		}
		group.Wait()
		for i := range c.nodes {
			c.waitReady(i)
		}
		c.makeLeader(0)
		healthy, faulty, behind := c.nodes[0], c.nodes[2], c.nodes[4]
		disk.Resize(1)
		defer disk.Resize(1 << 30)
		for i := 0; appliedIndex(behind)+10 > appliedIndex(healthy); i++ {
			if _, err := kv.Put(t.Context(), healthy, "large", make([]byte, 1<<20)); err != nil || i > 200 {
				t.Fatalf("put %d: %v", i, err)
			}
		}
		mustPut(t, healthy, "lost")
		c.waitFor(func() error { return checkQuarantined(faulty) })
	})
}

// slowMachine does not apply the entries after an index until resume is closed.
type slowMachine struct {
	replica.Machine
	after  *atomic.Uint64
	resume chan struct{}
}

func (m slowMachine) Apply(at replica.Position, commands [][]byte, results []any) {
	if at.Index > m.after.Load() {
		<-m.resume
	}
	m.Machine.Apply(at, commands, results)
}

// TestReturningMemberDoesNotEndQuarantineOfAnother quarantines n3 while n5 is down. n5 then
// returns, and stays behind.
func TestReturningMemberDoesNotEndQuarantineOfAnother(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 5, map[int]string{2: "lost"})
		c.makeLeader(0)
		healthy, faulty := c.nodes[0], c.nodes[2]
		c.close(4)
		mustPut(t, healthy, "kept")
		last, resume := new(atomic.Uint64), make(chan struct{})
		defer close(resume)
		last.Store(appliedIndex(healthy))
		mustPut(t, healthy, "lost")
		c.waitFor(func() error { return checkQuarantined(faulty) })
		c.start(4, withMachine(func(m replica.Machine) replica.Machine { return slowMachine{m, last, resume} }))
		checkStaysSilent(t, faulty, healthy)
	})
}

// stallingMachine applies no entry after the first one that contains word, until resume is closed.
type stallingMachine struct {
	replica.Machine
	word   string
	resume chan struct{}
}

func (m stallingMachine) Apply(at replica.Position, commands [][]byte, results []any) {
	m.Machine.Apply(at, commands, results)
	if slices.ContainsFunc(commands, func(c []byte) bool { return bytes.Contains(c, []byte(m.word)) }) {
		<-m.resume
	}
}

func TestQuarantineBeginsBeforeTheAlarmIsApplied(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 3, nil)
		c.close(2)
		resume := make(chan struct{})
		defer close(resume)
		c.open(2, withMachine(func(m replica.Machine) replica.Machine {
			return stallingMachine{faultyMachine{m, "lost"}, "lost", resume}
		}))
		c.makeLeader(0)
		mustPut(t, c.nodes[0], "lost")
		poll.Until(t, "the member rejects reads", func() bool {
			_, err := c.nodes[2].Get(t.Context(), "lost", kv.Eventual)
			return errors.Is(err, kv.ErrQuarantined)
		})
		checkRejectsAll(t, c.nodes[2])
	})
}

// TestQuarantineSurvivesRestart also checks that a member serves again if the restart has corrected
// its state.
func TestQuarantineSurvivesRestart(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 3, map[int]string{2: "lost"})
		c.makeLeader(0)
		last, resume := new(atomic.Uint64), make(chan struct{})
		release := sync.OnceFunc(func() { close(resume) })
		defer release()
		mustPut(t, c.nodes[0], "kept")
		last.Store(appliedIndex(c.nodes[0]))
		mustPut(t, c.nodes[0], "lost")
		poll.Until(t, "the difference is saved", func() bool { return c.nodes[2].savedMemberFile().DataMismatch })
		c.close(2)

		// Open waits for the blocked state machine until its context ends.
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		blocked := withMachine(func(m replica.Machine) replica.Machine { return slowMachine{m, last, resume} })
		n := succeeds[*Node](t)(openWith(ctx, c.dirs[2], c.options(2, blocked)...))
		c.nodes[2] = n
		checkAlways(t, n, func() error {
			if _, err := n.Get(t.Context(), "kept", kv.Eventual); kv.CodeOf(err) != kv.Unavailable || !n.savedMemberFile().DataMismatch {
				return fmt.Errorf("before the index of the difference, a read returns %v, and member.json is %+v", err, n.savedMemberFile())
			}
			return nil
		})
		release()
		poll.Until(t, "the quarantine ends", func() bool {
			_, err := n.Get(t.Context(), "lost", kv.Strong)
			return err == nil && !n.savedMemberFile().DataMismatch && len(n.Alarms()) == 0
		})
	})
}

// TestMemberWithLostWritesStaysSilent stops the third voter, so that the leader cannot commit an
// alarm.
func TestMemberWithLostWritesStaysSilent(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := loseWrites(t)
		c.close(2)
		c.start(0)
		n := c.nodes[0]
		poll.Until(t, "the member finds the loss", func() bool { return n.replica.Status().LostIndex != 0 })
		poll.Until(t, "the difference is saved", func() bool { return n.savedMemberFile().DataMismatch })
		checkRejectsAll(t, n)
		c.close(1)
		c.close(0)
		c.start(0)
		if c.nodes[0].replica.Status().LostIndex == 0 {
			t.Error("after a restart, the member would let a snapshot replace the lost writes")
		}
		checkAlways(t, c.nodes[0], func() error {
			if _, err := c.nodes[0].Get(t.Context(), "lost", kv.Eventual); kv.CodeOf(err) != kv.Unavailable {
				return fmt.Errorf("after a restart, a read returns %v, want a refusal", err)
			}
			return nil
		})
	})
}

func TestQuarantinedMemberKeepsItsFiles(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := openFaulty(t, 3, map[int]string{2: "lost"})
		c.makeLeader(0)
		mustPut(t, c.nodes[0], "lost")
		n := c.nodes[2]
		c.waitFor(func() error { return checkQuarantined(n) })
		snapshots, _ := filepath.Glob(filepath.Join(c.dirs[2], "snap", "*.snap"))
		c.damageLog(2)
		poll.Until(t, "the damage is found", func() bool {
			_ = n.wal.Check(filepath.Join(c.dirs[2], "wal"), io.Discard) // Damaged has the result
			return n.wal.Damaged()
		})
		c.close(2)
		if _, err := os.Stat(snapshots[0]); err != nil {
			t.Errorf("the state that differs has replaced a snapshot: %v", err)
		}
	})
}

// flakyReads is a file system on which one read of a file with the given suffix returns a wrong
// bit, as with faulty memory.
type flakyReads struct {
	vfs.FS
	suffix string
	armed  *atomic.Bool
}

func (f flakyReads) OpenFile(name string, flag int) (vfs.File, error) {
	file, err := f.FS.OpenFile(name, flag)
	if err == nil && strings.HasSuffix(name, f.suffix) && f.armed.CompareAndSwap(true, false) {
		return flippedFile{file}, nil
	}
	return file, err
}

type flippedFile struct{ vfs.File }

func (f flippedFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	if n > 0 {
		p[n/2] ^= 1
	}
	return n, err
}

// TestFaultyReadIsNoDamage checks that a member does not replace intact files, which can be the
// only good copy.
func TestFaultyReadIsNoDamage(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"snap", "wal"} {
		files := flakyReads{FS: new(vfs.Mem), suffix: "." + kind, armed: new(atomic.Bool)}
		dir := t.TempDir()
		n := open(t, dir, withFS(files))
		mustPut(t, n, "k")
		files.armed.Store(true)
		logErr := n.wal.Check(filepath.Join(dir, "wal"), io.Discard)
		_, snapshotErr := n.snapshots.Check(filepath.Join(dir, "snap"), 1, io.Discard)
		if err := errors.Join(logErr, snapshotErr); err != nil || files.armed.Load() {
			t.Errorf("%s: the check returns %v, want no damage after one faulty read", kind, err)
		}
	}
}
