package machine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// A snapshot contains the state at the time of the Snapshot call, although further entries are
// applied while it is written.
func TestSnapshotWhileApplying(t *testing.T) {
	m := newTestMachine(t)
	log := newGenerator(5).entries(600)
	var wg sync.WaitGroup
	type snapshot struct {
		index uint64
		data  bytes.Buffer
		err   error
	}
	var snapshots []*snapshot
	for i := range log {
		log[i].apply(m.Machine, i+2, nil)
		if i%100 == 50 {
			s := &snapshot{index: uint64(i + 2)}
			snapshots = append(snapshots, s)
			write, release := m.Snapshot()
			wg.Go(func() {
				s.err = write(&s.data)
				release()
			})
		}
		m.Maintain()
	}
	wg.Wait()
	for _, s := range snapshots {
		if s.err != nil {
			t.Fatal(s.err)
		}
		restored := New(Options{})
		if err := restored.Restore(&s.data); err != nil {
			t.Fatal(err)
		}
		for i := int(s.index) - 1; i < len(log); i++ {
			log[i].apply(restored, i+2, nil)
		}
		_, hash := restored.Hash()
		wantEqual(t, fmt.Sprintf("hash after the snapshot at index %d and all later entries", s.index), hash, m.hash())
		restored.Close()
	}
}

// txnOnBothKeys puts or deletes the keys a and b in one transaction.
func txnOnBothKeys(kind kv.OpKind) []byte {
	a, b := kv.Op{Kind: kind, Key: []byte("a")}, kv.Op{Kind: kind, Key: []byte("b")}
	if kind == kv.OpPut {
		a.Lease, b.Lease = 7, 7
	}
	return encodeOps(a, b)
}

// startReaders starts goroutines that read the state until stop is called. They report an error if
// only one of the keys a and b exists.
func (m *testMachine) startReaders() (stop func()) {
	t := m.TB
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	repeat := func(read func(v View)) {
		wg.Go(func() {
			for ctx.Err() == nil {
				v := m.View()
				read(v)
				v.Close()
			}
		})
	}
	repeat(func(v View) {
		res, err := v.Range(&kv.Range{Key: []byte{0}, End: []byte{0}})
		if err != nil || len(res.KVs)%2 != 0 {
			t.Errorf("range: got %d keys, %v; want 0 or 2 keys", len(res.KVs), err)
		}
		if res.Time < 1 {
			t.Errorf("time of a view: got %d, want at least 1", res.Time)
		}
		m.Get([]byte("a"))
	})
	repeat(func(v View) {
		if l, err := v.TimeToLive(7, true); err != nil || len(l.Keys)%2 != 0 {
			t.Errorf("keys of the lease: got %q, %v; want 0 or 2 keys", l.Keys, err)
		}
		_, _ = v.Leases()
		m.Members()
		m.Settings()
	})
	repeat(func(v View) {
		res, err := v.Txn(&kv.Txn{
			Compare: []kv.Compare{{Key: []byte("a"), Target: kv.CompareVersion, Relation: kv.Greater}},
			Success: []kv.Op{rangeOf("b", "")},
			Failure: []kv.Op{rangeOf("b", "")},
		})
		if err != nil {
			t.Errorf("transaction: %v", err)
		} else if b := len(res.Ops[0].Range.KVs) == 1; b != res.Succeeded {
			t.Errorf("key a exists: %v; key b exists: %v; want equal values", res.Succeeded, b)
		}
		m.Status()
		m.Hash()
		m.Expired(math.MaxInt32, 10)
		m.NextDeadline()
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

type noopWaker struct{}

func (noopWaker) Wake() {}

// Views are consistent while entries are applied and while snapshots replace the state.
func TestConcurrentReaders(t *testing.T) {
	m := newTestMachine(t)
	m.mustApply(EncodeGrant(nil, 7, time.Hour))
	snapshot := snapshotOf(t, m.Machine)
	stop := m.startReaders()
	replaced := m.Watch(new(mvcc.Watcher), &kv.WatchRequest{Key: []byte("a")}, noopWaker{})
	for i := range 300 {
		m.mustApply(txnOnBothKeys([]kv.OpKind{kv.OpPut, kv.OpDelete, kv.OpPut}[i%3]))
		m.Maintain()
		if i%100 == 99 {
			if err := m.Restore(bytes.NewReader(snapshot)); err != nil {
				t.Fatal(err)
			}
			m.index = 2
		}
	}
	stop()
	wantEqual(t, "the watcher was notified that the state was replaced", isClosed(replaced), true)
}

func TestViewTxn(t *testing.T) {
	m := newTestMachine(t)
	for i := range 250 {
		m.put(fmt.Sprintf("%04d", i), "x")
	}
	v := m.View()
	defer v.Close()
	_, err := v.Txn(&kv.Txn{Success: []kv.Op{putOf("a")}})
	wantCode(t, "put in a view", err, kv.InvalidArgument)
	for _, number := range []int64{252, 251, 150} {
		allBelow := kv.Compare{Key: []byte{0}, End: []byte{0}, Target: kv.CompareMod, Relation: kv.Less, Number: number}
		res, err := v.Txn(&kv.Txn{Compare: []kv.Compare{allBelow}})
		wantError(t, "comparison", err, nil)
		wantEqual(t, fmt.Sprintf("all mod revisions are below %d", number), res.Succeeded, number == 252)
		wantEqual(t, "revision of the result", res.Revision, 251)
	}
	_, err = v.Txn(&kv.Txn{Success: []kv.Op{{Kind: kv.OpRange, Range: &kv.Range{Key: []byte("a"), Revision: 252}}}})
	wantError(t, "range at a later revision", err, kv.ErrFutureRevision)
}

func TestBootstrapFromBackup(t *testing.T) {
	m := newTestMachine(t)
	m.put("a", "1")
	m.mustApply(encodeRequest(1, 1, 1))
	m.mustChange(MemberChange{AddMember, kv.Member{ID: 2}})
	m.mustChange(MemberChange{RemoveMember, kv.Member{ID: 1}})
	m.restart()
	m.Bootstrap(99, []kv.Member{{ID: 5}, {ID: 4}})
	m.index = 1
	s := m.Status()
	wantEqual(t, "cluster ID", s.Cluster, 99)
	wantEqual(t, "applied index", s.Applied, 1)
	wantEqual(t, "revision", s.Revision, 3)
	wantEqual(t, "number of keys", s.Keys, 2)
	wantEqual(t, "members", m.Members(), []kv.Member{{ID: 4}, {ID: 5}})
	wantEqual(t, "a member of the old cluster counts as removed", m.Removed(1), false)
	wantEqual(t, "revision of the next put", m.put("b", "2").Revision, 4)
	r, ok := m.apply(encodeRequest(1, 1, 1)).(*kv.TxnResult)
	if !ok {
		t.Fatal("a request ID of the old cluster is rejected")
	}
	wantEqual(t, "revision of a request that the old cluster applied", r.Revision, 5)
}

// limitedWriter returns err after n bytes.
type limitedWriter struct {
	n   int
	err error
}

func (w *limitedWriter) Write(p []byte) (int, error) {
	n := min(len(p), w.n)
	w.n -= n
	if n < len(p) {
		return n, w.err
	}
	return n, nil
}

func TestInvalidSnapshots(t *testing.T) {
	m := newTestMachine(t)
	m.put("a", "1")
	m.mustApply(encodeRequest(1, 1, 1))
	m.mustApply(EncodePiece(nil, Piece{UploadID{1}, 0, 10}, []byte("abc")))
	m.mustApply(EncodeGrant(nil, 7, time.Hour))
	valid, hash := snapshotOf(t, m.Machine), m.hash()

	newer := bytes.Clone(valid)
	newer[len(snapshotMagic)] = snapshotVersion + 1
	wantError(t, "restore a newer format version", m.Restore(bytes.NewReader(newer)), kv.ErrUnsupported)
	for n := range valid {
		if err := m.Restore(bytes.NewReader(valid[:n])); err == nil {
			t.Fatalf("restore the first %d of %d bytes: got no error", n, len(valid))
		}
	}
	wantEqual(t, "hash after failed restores", m.hash(), hash)
	wantEqual(t, "revision of the next put", m.put("b", "").Revision, 4)

	full := errors.New("disk full")
	for n := range valid {
		write, release := m.Snapshot()
		wantError(t, fmt.Sprintf("write to a disk with %d free bytes", n), write(&limitedWriter{n: n, err: full}), full)
		release()
	}
}

func TestDamagedSectionsAreCorrupt(t *testing.T) {
	m := newTestMachine(t).atLevel3()
	m.mustApply(quotaOf("app1/", 100, 0))
	m.mustApply(quotaOf("app2/x/", 100, 0))
	m.mustApply(encodeRequest(1, 1, 1))
	valid := snapshotOf(t, m.Machine)
	m.requests.windows[1].slots = nil // a retry would run again
	for name, snapshot := range map[string][]byte{
		"no format version":      valid[:len(snapshotMagic)],
		"nested quotas":          bytes.Replace(valid, []byte("app2/"), []byte("app1/"), 1),
		"unsorted quotas":        bytes.Replace(valid, []byte("app2/"), []byte("app0/"), 1),
		"request without result": snapshotOf(t, m.Machine),
	} {
		wantError(t, name, m.Restore(bytes.NewReader(snapshot)), kv.ErrCorrupt)
	}
}
