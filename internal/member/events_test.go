package member

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// eventRecorder records all events of a member.
type eventRecorder struct {
	mu     sync.Mutex
	events []observe.Event
}

// observer returns an observer that records all events.
func (l *eventRecorder) observer() observe.Observer {
	add := func(e observe.Event) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.events = append(l.events, e)
	}
	return observe.Observer{
		API: func(e observe.API) { add(e) }, Apply: func(e observe.Apply) { add(e) },
		State: func(e observe.State) { add(e) }, Snapshot: func(e observe.Snapshot) { add(e) },
		Status: func(e observe.Status) { add(e) }, Disk: func(e observe.Disk) { add(e) },
		Transport: func(e observe.Transport) { add(e) }, Membership: func(e observe.Membership) { add(e) },
		Watch: func(e observe.Watch) { add(e) }, Lease: func(e observe.Lease) { add(e) },
		Expiry: func(e observe.Expiry) { add(e) }, Compaction: func(e observe.Compaction) { add(e) },
		Auth: func(e observe.Auth) { add(e) }, Limit: func(e observe.Limit) { add(e) },
		Backup: func(e observe.Backup) { add(e) }, Traces: observe.Traces{Proposal: func(e observe.Proposal) { add(e) }},
	}
}

// recorded returns the events of one type, in order.
func recorded[E observe.Event](l *eventRecorder) (out []E) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.events {
		if e, ok := e.(E); ok {
			out = append(out, e)
		}
	}
	return out
}

// recordedNames returns the names of the events of one type, in order.
func recordedNames[E observe.Event](l *eventRecorder) (out []string) {
	for _, e := range recorded[E](l) {
		out = append(out, e.Name())
	}
	return out
}

// waitEvent waits until an event is recorded for which match returns true.
func waitEvent[E observe.Event](t *testing.T, l *eventRecorder, match func(E) bool) E {
	t.Helper()
	var found E
	c := testCluster{t: t}
	c.waitFor(func() error {
		for _, e := range recorded[E](l) {
			if match(e) {
				found = e
				return nil
			}
		}
		return fmt.Errorf("no such %T among %v", found, recordedNames[E](l))
	})
	return found
}

// openRecorded opens a member whose events are recorded. It is used in a synctest bubble, so the
// member uses the virtual time of the bubble.
func openRecorded(t *testing.T, files vfs.FS) (*Node, *eventRecorder) {
	t.Helper()
	l := new(eventRecorder)
	ctx := testhooks.NewContext(t.Context(), &testhooks.Environment{Files: files, Now: func() int64 { return time.Now().UnixNano() }})
	n, err := openWith(ctx, "/data", Observe(l.observer()))
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	return n, l
}

// must returns a function that returns v, or ends the test if there is an error.
func must[T any](t *testing.T) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// checkEventNames compares the names of the recorded events of one type with want.
func checkEventNames[E observe.Event](t *testing.T, l *eventRecorder, want ...string) {
	t.Helper()
	if diff := cmp.Diff(want, recordedNames[E](l)); diff != "" {
		t.Fatalf("names of %T events (-want +got):\n%s", *new(E), diff)
	}
}

// checkFields compares selected fields of an event, by name, with want.
func checkFields(t *testing.T, event observe.Event, got, want map[string]any) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("fields of %s (-want +got):\n%s", event.Name(), diff)
	}
}

// TestStateEvents checks the events of leases, keys with a TTL, compactions, watches, log entries
// and the periodic status.
func TestStateEvents(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n, l := openRecorded(t, new(vfs.Mem))
		defer n.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var watching sync.WaitGroup
		watching.Go(func() {
			for range n.Watch(ctx, kv.WatchRequest{Key: []byte("k"), End: []byte("l")}) {
			}
		})
		synctest.Wait()
		for _, id := range []kv.LeaseID{7, 8} {
			must[kv.LeaseResult](t)(n.Grant(ctx, kv.Grant{ID: id, TTL: 5 * time.Second}))
		}
		must[kv.LeaseResult](t)(n.KeepAlive(ctx, 7))
		must[kv.Header](t)(n.Revoke(ctx, 7))
		must[kv.PutResult](t)(n.Put(ctx, "k1", "v", kv.WithTTL(3*time.Second)))
		synctest.Wait() // otherwise the watch can receive both keys in one batch
		must[kv.PutResult](t)(n.Put(ctx, "k2", "v"))
		must[kv.Header](t)(n.Compact(ctx, 2))
		time.Sleep(5 * observe.StatusInterval / 2)
		cancel()
		watching.Wait()

		checkEventNames[observe.Lease](t, l, "lease.granted", "lease.granted", "lease.renewed", "lease.revoked", "lease.expired")
		leases := recorded[observe.Lease](l)
		granted, expired := leases[1], leases[4]
		checkFields(t, granted, map[string]any{"active": granted.Active, "TTL": granted.TTL}, map[string]any{"active": 2, "TTL": 5 * time.Second})
		checkFields(t, expired, map[string]any{"active": expired.Active, "ID": expired.ID}, map[string]any{"active": 0, "ID": int64(8)})

		checkEventNames[observe.Expiry](t, l, "ttl.cleanup")
		if e := recorded[observe.Expiry](l)[0]; e.Keys != 1 || e.Revision == 0 {
			t.Errorf("event of an expired key: %+v, want one key and a revision", e)
		}
		checkEventNames[observe.Compaction](t, l, "compaction.applied")
		if e := recorded[observe.Compaction](l)[0]; e.Revision != 2 || e.Revisions <= 0 {
			t.Errorf("event of a compaction: %+v, want revision 2 and a positive number of revisions", e)
		}
		checkEventNames[observe.Watch](t, l, "watch.created", "watch.dispatched", "watch.dispatched", "watch.dispatched", "watch.cancelled")
		watches := recorded[observe.Watch](l)
		got := []int{watches[0].Streams, watches[1].Events, watches[4].Streams}
		if want := []int{1, 1, 0}; !slices.Equal(got, want) {
			t.Errorf("open watches at first, events of the first batch, and open watches at last: %d, want %d", got, want)
		}
		checkStatusEvents(t, n, l)
		checkApplyEvents(t, l)
		if names := recordedNames[observe.Disk](l); len(names) < 5 || names[len(names)-1] != "disk.write" {
			t.Errorf("disk events %q, want at least 5 with disk.write as the last one", names)
		}
	})
}

func checkStatusEvents(t *testing.T, n *Node, l *eventRecorder) {
	t.Helper()
	all := recorded[observe.Status](l)
	if len(all) < 2 {
		t.Fatalf("%d status events, want at least 2", len(all))
	}
	e := all[1]
	checkFields(t, e, map[string]any{"keys": e.Keys, "role": e.Role, "members": e.Members, "member": e.Member},
		map[string]any{"keys": int64(1), "role": "leader", "members": 1, "member": uint64(n.id)})
	if e.Applied == 0 {
		t.Error("the status event has no applied index")
	}
}

// checkApplyEvents checks the order of the applied entries, and that all kinds of commands were
// reported.
func checkApplyEvents(t *testing.T, l *eventRecorder) {
	t.Helper()
	index := uint64(0)
	ops := map[string]bool{}
	for _, e := range recorded[observe.Apply](l) {
		if e.Index <= index {
			t.Errorf("entry with index %d after index %d", e.Index, index)
		}
		if e.Term == 0 {
			t.Errorf("entry %d has no term", e.Index)
		}
		if e.Replayed {
			t.Errorf("entry %d is reported as replayed", e.Index)
		}
		index = e.Index
		ops[e.Operation] = true
	}
	for _, op := range []string{"put", "lease grant", "lease keep-alive", "lease revoke", "compact", "expire"} {
		if !ops[op] {
			t.Errorf("no entry with the operation %q, only %v", op, ops)
		}
	}
}

// TestStartEvents checks the events when a member forms a cluster, when it starts again, and when
// it stops because of an unknown command.
func TestStartEvents(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		files := new(vfs.Mem)
		n, l := openRecorded(t, files)
		must[kv.LeaseResult](t)(n.Grant(t.Context(), kv.Grant{ID: 7, TTL: time.Hour}))
		states := recorded[observe.State](l)
		last := states[len(states)-1]
		checkFields(t, last, map[string]any{"role": last.Role, "leader": last.Leader}, map[string]any{"role": "leader", "leader": uint64(n.id)})
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}

		n, l = openRecorded(t, files)
		states = recorded[observe.State](l)
		if got := []string{states[0].Role, states[len(states)-1].Role}; !slices.Equal(got, []string{"recovering", "leader"}) {
			t.Errorf("first and last role after a restart: %q, want recovering and leader", got)
		}
		for i, e := range states[1:] {
			if e.Before != states[i].Role {
				t.Errorf("state event %d: earlier role %q, want %q", i+1, e.Before, states[i].Role)
			}
			if e.Term < states[i].Term {
				t.Errorf("state event %d: term %d after term %d", i+1, e.Term, states[i].Term)
			}
		}
		entries := recorded[observe.Apply](l)
		if !entries[0].Replayed {
			t.Errorf("first entry after a restart: %+v, want a replayed entry", entries[0])
		}
		if e := entries[len(entries)-1]; e.Replayed {
			t.Errorf("last entry after a restart: %+v, want a new entry", e)
		}
		if e := recorded[observe.Lease](l); len(e) != 0 {
			t.Errorf("lease events after a restart: %+v, want none for replayed entries", e)
		}

		if _, err := n.replica.Propose(t.Context(), []byte{250, 0}); err == nil {
			t.Error("the proposal of an unknown command returned no error")
		}
		<-n.Done()
		entries = recorded[observe.Apply](l)
		if e := entries[len(entries)-1]; e.Name() != "operation.unknown_command" || e.Index == 0 {
			t.Errorf("last event after an unknown command: %s, %+v; want operation.unknown_command with an index", e.Name(), e)
		}
		_ = n.Close()
	})
}

// TestDiskEvents checks the events of a disk that blocks, of a full disk, of snapshots and of
// backups.
func TestDiskEvents(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		files := &slowDisk{unblock: make(chan struct{})}
		files.Hook = files.sync
		files.Capacity = 64 << 20
		n, l := openRecorded(t, files)
		defer n.Close()
		ctx := t.Context()
		files.blocked.Store(true)
		var writing sync.WaitGroup
		writing.Go(func() {
			if _, err := n.Put(ctx, "k", "v"); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(3 * time.Second)
		files.blocked.Store(false)
		close(files.unblock)
		writing.Wait()
		synctest.Wait()
		var got []string
		for _, e := range recorded[observe.Disk](l) {
			if e.Kind != observe.DiskWritten {
				got = append(got, e.Name())
			} else if e.Entries > 0 && e.Bytes == 0 && e.Duration < e.Sync {
				t.Errorf("event of a log write: %+v, want bytes and a duration of at least the sync", e)
			}
		}
		if want := []string{"disk.stalled", "disk.recovered"}; !slices.Equal(got, want) {
			t.Errorf("events of a blocked disk: %q, want %q", got, want)
		}
		if e := recorded[observe.State](l); !slices.ContainsFunc(e, func(e observe.State) bool { return e.Stalled }) {
			t.Errorf("state events %+v, want one with Stalled", e)
		}
		if err := n.Backup(ctx, io.Discard); err != nil {
			t.Fatal(err)
		}
		if e := recorded[observe.Backup](l); len(e) != 1 || e[0].Err != nil || e[0].Bytes == 0 || e[0].Revision == 0 {
			t.Errorf("backup events %+v, want one with a size, a revision and no error", e)
		}
		checkEventNames[observe.Snapshot](t, l, "snapshot.created")
		if e := recorded[observe.Snapshot](l)[0]; e.Bytes == 0 || e.Index == 0 || e.Member != uint64(n.id) {
			t.Errorf("snapshot event %+v, want a size, an index and member %d", e, uint64(n.id))
		}
		n.events.WrapObserver(n.counters.Observer()).SnapshotTaken(replica.SnapshotMeta{}, 0, errors.New("no"))
		checkEventNames[observe.Snapshot](t, l, "snapshot.created", "snapshot.failed")
		if e := recorded[observe.Snapshot](l)[1]; e.Err == nil {
			t.Errorf("event of a failed snapshot: %+v, want an error", e)
		}
		for i := 0; ; i++ {
			if _, err := n.Put(ctx, fmt.Sprint(i), string(make([]byte, 1<<20))); errors.Is(err, kv.ErrNoSpace) {
				break
			} else if err != nil || i > 100 {
				t.Fatalf("put %d: %v, want %v", i, err, kv.ErrNoSpace)
			}
		}
		waitEvent(t, l, func(e observe.Disk) bool { return e.Kind == observe.DiskFull })
		waitEvent(t, l, func(e observe.Limit) bool { return e.Kind == observe.LimitHit && e.Limit == "space" })
	})
}

// TestRejectionEvents checks the events of logins, of calls without permission and of calls that
// exceed a limit.
func TestRejectionEvents(t *testing.T) {
	t.Parallel()
	l := new(eventRecorder)
	n := open(t, t.TempDir(), Observe(l.observer()), Limits(kv.Limits{RequestBytes: 1000}))
	enableAuthWith(t, n, kv.NewUser{Name: "root", Password: "secret"})
	ctx := t.Context()
	_, _ = n.CheckPassword(ctx, "root", "secret")
	_, _ = n.CheckPassword(ctx, "root", "wrong")
	_, _ = n.Put(withUser(t, n, "bob"), "a", "v")
	_ = n.Backup(withUser(t, n, "bob"), io.Discard)
	_ = n.Authorize(withUser(t, n, "bob"), kv.ManageAuth)
	_, _ = n.Put(kv.WithCaller(ctx, kv.Caller{User: "carol"}), "a", "v")
	_, _ = n.AddMember(withUser(t, n, "bob"), kv.Member{PeerAddrs: []string{"127.0.0.1:1"}})
	want := []observe.Auth{
		{Kind: observe.LoggedIn, User: "root", Op: observe.OpAuthenticate},
		{Kind: observe.LoginFailed, User: "root", Op: observe.OpAuthenticate},
		{Kind: observe.Denied, User: "bob", Op: observe.OpPut},
		{Kind: observe.Denied, User: "bob", Op: observe.OpSnapshot},
		{Kind: observe.Denied, User: "bob"},
		{Kind: observe.UnknownCaller, User: "carol", Op: observe.OpPut},
		{Kind: observe.Denied, User: "bob", Op: observe.OpMember},
	}
	if diff := cmp.Diff(want, recorded[observe.Auth](l), cmpopts.EquateComparable(netip.Addr{})); diff != "" {
		t.Errorf("authentication events (-want +got):\n%s", diff)
	}
	_, _ = n.Put(ctx, "a", string(make([]byte, 2000)))
	cleared := observe.Limit{Kind: observe.LimitCleared, Limit: "memory"}
	n.TellLimit(cleared)
	if diff := cmp.Diff([]observe.Limit{{Kind: observe.LimitHit, Limit: "request size"}, cleared}, recorded[observe.Limit](l)); diff != "" {
		t.Errorf("limit events (-want +got):\n%s", diff)
	}
	names := recordedNames[observe.API](l)
	for _, want := range []string{"api.authenticate", "api.auth", "api.member", "api.snapshot"} {
		if !slices.Contains(names, want) {
			t.Errorf("events of calls %q do not contain %q", names, want)
		}
	}
}

// TestMembershipEvents checks the events of applied changes of the member list. Repeated and
// rejected changes cause no event.
func TestMembershipEvents(t *testing.T) {
	t.Parallel()
	n := &Node{id: 1, machine: machine.New(machine.Options{}), events: events.New(slog.New(slog.DiscardHandler), nil, 0)}
	defer n.machine.Close()
	l := new(eventRecorder)
	n.events.Hub.Add(l.observer())
	n.machine.Bootstrap(7, []kv.Member{{ID: 1, Name: "n1", PeerAddrs: []string{"a:1"}}})
	m := n.events.WrapMachine(n.id, n.machine, n.machine, 2)
	first := uint64(n.machine.Status().Applied)
	for i, c := range []machine.MemberChange{
		{Op: machine.AddMember, Member: kv.Member{ID: 9, PeerAddrs: []string{"a:9"}, Learner: true}}, // replayed: the log ends at index 2
		{Op: machine.AddMember, Member: kv.Member{ID: 2, PeerAddrs: []string{"a:2"}, Learner: true}},
		{Op: machine.PromoteMember, Member: kv.Member{ID: 2}},
		{Op: machine.RemoveMember, Member: kv.Member{ID: 2}},
		{Op: machine.RemoveMember, Member: kv.Member{ID: 2}}, // rejected
	} {
		m.ApplyMembers(replica.Position{Index: max(first, 1) + uint64(i) + 1, Term: 1}, machine.EncodeMembers(nil, c))
	}
	m.Apply(replica.Position{Index: 50, Term: 1}, [][]byte{machine.EncodeUpdateMember(nil, kv.Member{ID: 1, PeerAddrs: []string{"a:3"}})}, nil)
	checkEventNames[observe.Membership](t, l, "member.added", "member.promoted", "member.removed", "member.updated")
	e := recorded[observe.Membership](l)
	added, removed, updated := e[0], e[2], e[3]
	checkFields(t, added, map[string]any{"learner": added.Learner, "members": added.Members}, map[string]any{"learner": true, "members": 3})
	checkFields(t, removed, map[string]any{"members": removed.Members}, map[string]any{"members": 2})
	checkFields(t, updated, map[string]any{"member": updated.Member, "index": updated.Index}, map[string]any{"member": uint64(1), "index": uint64(50)})
}

// TestTransportEvents checks the events of connections and elections, and of messages that are
// dropped while a member is closed.
func TestTransportEvents(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestClusterOn(t, newVirtualNetwork(100*time.Microsecond), 3, fastElections(), SnapshotEvery(64<<10))
		recorders := make([]*eventRecorder, 3)
		var group sync.WaitGroup
		for i := range c.nodes {
			recorders[i] = new(eventRecorder)
			group.Go(func() { c.start(i, Observe(recorders[i].observer())) })
		}
		group.Wait()
		for i := range c.nodes {
			c.waitReady(i)
		}
		leader := leaderIndex(c)
		closed := (leader + 1) % 3
		id := uint64(c.nodes[closed].id)
		l := recorders[leader]
		waitEvent(t, l, func(e observe.Transport) bool { return e.Kind == observe.RoundTrip && e.Peer == id && e.RoundTrip > 0 })
		waitEvent(t, l, func(e observe.State) bool { return e.Role == "leader" && e.Before != "leader" })
		waitEvent(t, recorders[closed], func(e observe.State) bool { return e.Role == "follower" && e.Leader == uint64(c.nodes[leader].id) })
		c.close(closed)
		waitEvent(t, l, func(e observe.Transport) bool { return e.Kind == observe.Disconnected && e.Peer == id })
		value := string(make([]byte, 16<<10))
		for i := range 100 {
			must[kv.PutResult](t)(c.nodes[leader].Put(t.Context(), fmt.Sprint(i%3), value))
		}
		for range 2 { // the log retains the entries since the last snapshot but one
			must[replica.SnapshotMeta](t)(c.nodes[leader].replica.Snapshot(t.Context()))
			must[kv.PutResult](t)(c.nodes[leader].Put(t.Context(), "k", value))
		}
		waitEvent(t, l, func(e observe.Transport) bool { return e.Kind == observe.Dropped && e.Peer == id && e.Drops > 0 })
		c.open(closed)
		waitEvent(t, l, func(e observe.Transport) bool { return e.Kind == observe.Connected && e.Peer == id })
	})
}

// TestLaggingWatchEvent checks the event of a watch that starts in the past and has more events to
// read than fit into one read.
func TestLaggingWatchEvent(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n, l := openRecorded(t, new(vfs.Mem))
		defer n.Close()
		const more = 10
		const maxReadEvents = 1024 // as in package watch
		for range maxReadEvents + more {
			must[kv.PutResult](t)(n.Put(t.Context(), "k", "v"))
		}
		received, last := 0, n.Status().Revision
		for batch, err := range n.Watch(t.Context(), kv.WatchRequest{Key: []byte("k"), Start: 1}) {
			if err != nil {
				t.Fatal(err)
			}
			received += len(batch.Events)
			if batch.Revision == last {
				break
			}
		}
		if want := maxReadEvents + more; received != want {
			t.Errorf("the watch has received %d events, want %d", received, want)
		}
		var lagging []observe.Watch
		for _, e := range recorded[observe.Watch](l) {
			if e.Name() == "watch.lagging" {
				lagging = append(lagging, e)
			}
		}
		if len(lagging) != 1 {
			t.Fatalf("events of the lagging watch: %+v, want one", lagging)
		}
		checkFields(t, lagging[0], map[string]any{"lag": lagging[0].Lag, "events": lagging[0].Events}, map[string]any{"lag": int64(more), "events": 0})
	})
}
