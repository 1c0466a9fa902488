package replica

import (
	"context"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/raftlog"
	"github.com/concord-kv/concord/test/harness/fakereplica"
)

// slowMachine takes 5 ms to apply an entry.
type slowMachine struct{ *fakereplica.Machine }

func (m slowMachine) Apply(at Position, commands [][]byte, results []any) {
	time.Sleep(5 * time.Millisecond)
	m.Machine.Apply(at, commands, results)
}

func TestProposeTimed(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{})
		defer c.stop()
		n := c.nodes[1]
		if err := n.stop(); err != nil {
			t.Fatal(err)
		}
		n.machine = slowMachine{fakereplica.NewMachine()}
		n.start(t)
		c.propose(n, "before")
		n.SetTiming(true)
		n.setDiskDelay(20 * time.Millisecond)
		start := time.Now()
		time.Sleep(time.Millisecond)
		_, timing, err := n.ProposeTimed(context.Background(), []byte("x"), 0)
		if err != nil {
			t.Fatal(err)
		}
		if timing == nil {
			t.Fatal("no times were returned")
		}
		const ms = time.Millisecond
		var got [4]time.Duration
		got[0], got[1], got[2], got[3] = timing.After(start)
		if want := [4]time.Duration{ms, 21 * ms, 21 * ms, 26 * ms}; got != want {
			t.Errorf("the proposal was queued, logged, committed and applied after %v, want %v", got, want)
		}

		n.SetTiming(false)
		_, timing, err = n.ProposeTimed(context.Background(), []byte("y"), 0)
		if err != nil {
			t.Fatal(err)
		}
		if timing != nil {
			t.Errorf("times are %+v after SetTiming(false), want nil", timing)
		}
	})
}

// The times of a follower include its own disk, and the order of the stages is the same
// on all members.
func TestProposeTimedOnAllMembers(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		c.leader()
		const diskDelay = 10 * time.Millisecond
		for _, n := range c.nodes {
			n.SetTiming(true)
			n.setDiskDelay(diskDelay)
		}
		for _, n := range c.nodes {
			start := time.Now()
			_, timing, err := n.ProposeTimed(context.Background(), []byte("x"), 0)
			if err != nil {
				t.Fatal(err)
			}
			if timing == nil {
				t.Fatalf("member %d: no times were returned", n.id)
			}
			queued, logged, committed, applied := timing.After(start)
			if queued <= 0 || logged < queued || committed < logged || applied < committed {
				t.Errorf("member %d: queued after %v, logged after %v, committed after %v, applied after %v: wrong order", n.id, queued, logged, committed, applied)
			}
			if logged < diskDelay {
				t.Errorf("member %d: logged after %v, want at least %v", n.id, logged, diskDelay)
			}
		}
	})
}

func TestEntryTimes(t *testing.T) {
	t.Parallel()
	var times EntryTimes
	if queued, durable := times.write(1); !queued.IsZero() || !durable.IsZero() {
		t.Errorf("before the first write: queued at %v, durable at %v, want zero times", queued, durable)
	}
	start := time.Now()
	second := func(i int) time.Time { return start.Add(time.Duration(i) * time.Second) }
	// Write i contains the entries up to 10*i. It is queued at second i-1 and durable
	// at second i.
	const last = 2 * recordedWrites
	for i := 1; i <= last; i++ {
		w := logWork{queued: second(i - 1)}
		w.write.Batch.Entries = []raftlog.Entry{{Index: uint64(10 * i)}}
		withoutEntries := logWork{queued: second(i)}
		times.add([]logWork{w, withoutEntries}, second(i))
	}
	for _, test := range []struct {
		index uint64
		write int // 0: unknown
	}{
		{10*last + 1, 0},
		{10 * last, last},
		{10*last - 9, last},
		{10*last - 10, last - 1},
		{10*recordedWrites + 11, recordedWrites + 2},
		{10*recordedWrites + 10, 0}, // a write that is not retained may have contained it
		{1, 0},
	} {
		var wantQueued, wantDurable time.Time
		if test.write != 0 {
			wantQueued, wantDurable = second(test.write-1), second(test.write)
		}
		queued, durable := times.write(test.index)
		if !queued.Equal(wantQueued) {
			t.Errorf("entry %d was queued at %v, want %v", test.index, queued, wantQueued)
		}
		if !durable.Equal(wantDurable) {
			t.Errorf("entry %d was durable at %v, want %v", test.index, durable, wantDurable)
		}
	}
}
