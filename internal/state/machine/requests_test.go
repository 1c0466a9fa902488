package machine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"testing"
	"unsafe"

	"github.com/concord-kv/concord/kv"
)

// encodeRequest returns a transaction with a request ID. Its result has about resultBytes bytes
// when it is applied for the second time.
func encodeRequest(client, seq, resultBytes int) []byte {
	id := kv.RequestID{Seq: uint64(seq)}
	copy(id.Client[:], fmt.Sprint("client", client))
	return EncodeTxn(nil, &kv.Txn{ID: id, Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("k"), Value: make([]byte, resultBytes), PrevKV: true}}})
}

func TestRequestWindow(t *testing.T) {
	m := newTestMachine(t)
	for seq := 2; seq <= 66; seq++ {
		m.mustApply(encodeRequest(1, seq, 1))
	}
	before := m.header().Revision
	wantError(t, "request 1, which is outside of the window", m.apply(encodeRequest(1, 1, 1)), kv.ErrRequestTooOld)
	wantError(t, "request 2, which is outside of the window", m.apply(encodeRequest(1, 2, 1)), kv.ErrRequestTooOld)
	r, ok := m.apply(encodeRequest(1, 3, 1)).(*kv.TxnResult)
	if !ok {
		t.Fatal("retry of request 3 failed")
	}
	wantEqual(t, "revision of the retained result", r.Revision, 3)
	wantEqual(t, "revision after the retries", m.header().Revision, before)
}

// A large result is not retained, but a retry must not run the request again.
func TestLargeResultIsNotRetained(t *testing.T) {
	m := newTestMachine(t)
	m.mustApply(encodeRequest(2, 1, maxResultBytes))
	m.mustApply(encodeRequest(2, 2, 1))
	m.restart()
	err, _ := m.apply(encodeRequest(2, 2, 1)).(error)
	wantError(t, "retry", err, kv.ErrRequestTooOld)
	wantError(t, "retry", err, kv.ErrUnavailable)
	if err == error(kv.ErrRequestTooOld) {
		t.Error("the error does not state why the result is missing")
	}
}

func TestRetainedBytesAreLimited(t *testing.T) {
	m := newTestMachine(t)
	m.requests.maxBytes = 12 << 20
	for seq := range 300 {
		m.mustApply(encodeRequest(seq/64, 1+seq%64, 60<<10))
		if m.requests.bytes > m.requests.maxBytes {
			t.Fatalf("retained bytes: got %d, want at most %d", m.requests.bytes, m.requests.maxBytes)
		}
	}
	if lowest := m.requests.maxBytes - 4<<20; m.requests.bytes < lowest { // a window of up to 4 MiB is discarded at once
		t.Fatalf("retained bytes: got %d, want at least %d", m.requests.bytes, lowest)
	}
	wantError(t, "retry of a discarded request", m.apply(encodeRequest(0, 5, 1)), kv.ErrRequestTooOld)
	m.requests.check(t)
	m.restart()
	m.requests.check(t)
	// Several entries discard the old results. Until then, they are not returned.
	m.time += resultLifetime
	wantError(t, "retry after the lifetime", m.apply(encodeRequest(4, 44, 1)), kv.ErrRequestTooOld)
	for m.requests.bytes > 0 {
		m.put("x", "")
	}
	m.requests.check(t)
}

// check checks the counters, the order of the ring, and all windows.
func (r *requestResults) check(t testing.TB) {
	t.Helper()
	bytes, clients, oldestWithResults, older := int64(0), 0, int32(0), int32(0)
	updateNumber, lastUpdate := uint64(0), kv.Time(0)
	for c := r.ring[0].newer; c != 0; c = r.ring[c].newer {
		w := r.windows[c]
		bytes += w.bytes
		clients++
		if oldestWithResults == 0 && len(w.slots) > 0 {
			oldestWithResults = c
		}
		if r.byID[w.id] != c || r.ring[c].older != older {
			t.Fatalf("client %d: byID has %d, older neighbor is %d; want %d and %d", c, r.byID[w.id], r.ring[c].older, c, older)
		}
		if w.updateNumber <= updateNumber || w.lastUpdate < lastUpdate {
			t.Fatalf("client %d with update %d at time %d follows update %d at time %d", c, w.updateNumber, w.lastUpdate, updateNumber, lastUpdate)
		}
		if oldestWithResults != 0 && len(w.slots) == 0 {
			t.Fatalf("client %d has no results but follows client %d, which has some", c, oldestWithResults)
		}
		older, updateNumber, lastUpdate = c, w.updateNumber, w.lastUpdate
		w.check(t)
	}
	wantEqual(t, "total size of the windows", r.bytes, bytes)
	wantEqual(t, "number of clients", r.clientCount(), clients)
	wantEqual(t, "number of client IDs", len(r.byID), clients)
	wantEqual(t, "oldest client with results", r.oldestWithResults, oldestWithResults)
	wantEqual(t, "newest client", r.ring[0].older, older)
	if bytes > r.maxBytes || clients > r.maxClients {
		t.Fatalf("%d clients with %d bytes; want at most %d clients with %d bytes", clients, bytes, r.maxClients, r.maxBytes)
	}
}

func (w *window) check(t testing.TB) {
	t.Helper()
	bytes := int64(len(w.slots)) * slotBytes
	for i := range w.slots {
		s := &w.slots[i]
		bytes += int64(len(s.large))
		if s.seq != 0 && (s.seq > w.highest || w.slot(s.seq) != s || s.time > w.lastUpdate || s.data() == "") {
			t.Fatalf("slot %d is invalid: %+v", i, s)
		}
	}
	wantEqual(t, "size of a window", w.bytes, bytes)
	if w.floor > w.highest || w.highest-w.floor > windowSlots {
		t.Fatalf("window from request %d to %d; want at most %d requests", w.floor, w.highest, windowSlots)
	}
}

// Requests can be applied out of order. After their results are discarded, all requests up to the
// highest one are rejected.
func TestDiscardedRequestsAreRejected(t *testing.T) {
	m := newTestMachine(t)
	for _, seq := range []int{10, 5} {
		m.mustApply(encodeRequest(1, seq, 1))
		m.time++
	}
	m.time += resultLifetime
	m.put("x", "")
	for _, seq := range []int{5, 7, 10} {
		wantError(t, fmt.Sprint("request ", seq), m.apply(encodeRequest(1, seq, 1)), kv.ErrRequestTooOld)
	}
	wantError(t, "request 11", m.apply(encodeRequest(1, 11, 1)), nil)
}

func TestRequestClientsAreLimited(t *testing.T) {
	const clients = 100
	m := newTestMachine(t)
	m.requests.maxClients = clients
	for c := range clients {
		m.mustApply(encodeRequest(c, 1, 0))
	}
	wantError(t, "new client", m.apply(encodeRequest(clients, 1, 0)), kv.ErrTooManyClients)
	wantError(t, "known client", m.apply(encodeRequest(7, 2, 0)), nil)
	m.time += resultLifetime
	for m.requests.bytes > 0 {
		m.put("x", "")
	}
	wantEqual(t, "clients after their results were discarded", m.requests.clientCount(), clients)
	wantError(t, "discarded request of a known client", m.apply(encodeRequest(8, 1, 0)), kv.ErrRequestTooOld)
	for c := range 3 {
		wantError(t, "new client that replaces an inactive one", m.apply(encodeRequest(clients+c, 1, 0)), nil)
	}
	wantEqual(t, "clients after the replacements", m.requests.clientCount(), clients)
	m.requests.check(t)
}

func TestRecordSmallResultDoesNotAllocate(t *testing.T) {
	r, h, seq := newRequestResults(), runningHash(0), uint64(0)
	result := &kv.TxnResult{Ops: []kv.OpResult{{Kind: kv.OpPut}}}
	next := func() {
		seq++
		id := kv.RequestID{Client: [16]byte{byte(seq % 3)}, Seq: 1 + seq/3}
		if earlier, err := r.find(id, 1); earlier != nil || err != nil {
			t.Fatalf("find a new request: got %v, %v; want nil", earlier, err)
		}
		r.record(id, 1, result, &h)
	}
	for range 3 * windowSlots {
		next()
	}
	if n := testing.AllocsPerRun(1000, next); n > 0 {
		t.Errorf("allocations per request: got %v, want 0", n)
	}
	wantEqual(t, "size of a slot", unsafe.Sizeof(slot{}), slotBytes)
}

func TestResultEncoding(t *testing.T) {
	g := newGenerator(1)
	m := newTestMachine(t)
	for range 300 {
		txn := g.validTxn()
		r, ok := m.apply(EncodeTxn(nil, &txn)).(*kv.TxnResult)
		if !ok {
			continue
		}
		decoded, err := decodeResult(string(encodeResult(nil, r)))
		if err != nil {
			t.Fatal(err)
		}
		if diff := diffResults(r, decoded); diff != "" {
			t.Fatalf("decoded result (-want +got):\n%s", diff)
		}
	}
	for _, invalid := range []string{"", "\x07", "\x01", "\x01\x01\x01\x01\x01\x09"} {
		if _, err := decodeResult(invalid); !errors.Is(err, kv.ErrCorrupt) {
			t.Errorf("decode %q: got error %v, want %v", invalid, err, kv.ErrCorrupt)
		}
	}
}

// BenchmarkRecordResult measures what a request ID adds to a put. The clients take turns.
func BenchmarkRecordResult(b *testing.B) {
	for _, clients := range []uint64{1, 100, 10_000} {
		b.Run(fmt.Sprint("clients=", clients), func(b *testing.B) {
			r, h := newRequestResults(), runningHash(0)
			result := &kv.TxnResult{Header: kv.Header{Revision: 1_000_000, Time: 1_000_000_000}, Succeeded: true, Ops: []kv.OpResult{{Kind: kv.OpPut}}}
			n := uint64(0)
			next := func() {
				id := kv.RequestID{Seq: 1 + n/clients}
				binary.LittleEndian.PutUint64(id.Client[:], (n%clients+1)*0x9e3779b97f4a7c15)
				if earlier, err := r.find(id, 1_000_000_000); earlier != nil || err != nil {
					b.Fatalf("find a new request: got %v, %v; want nil", earlier, err)
				}
				r.record(id, 1_000_000_000, result, &h)
				n++
			}
			for n < 2*windowSlots*clients {
				next()
			}
			b.ReportAllocs()
			for b.Loop() {
				next()
			}
		})
	}
}

// BenchmarkCopyResults measures how long a snapshot delays Apply with the maximum number of
// clients.
func BenchmarkCopyResults(b *testing.B) {
	r, h := newRequestResults(), runningHash(0)
	for n := range uint64(maxRequestClients) {
		id := kv.RequestID{Seq: 1}
		binary.LittleEndian.PutUint64(id.Client[:], n)
		r.record(id, 1, &kv.TxnResult{}, &h)
	}
	for b.Loop() {
		r.copy()
	}
}
