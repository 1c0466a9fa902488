package lease

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/kv"
)

// expiredIDs calls Expired until it returns leases or has searched the whole index.
func expiredIDs(t *Table, now kv.Time, max int) (ids []kv.LeaseID) {
	for {
		leases, more := t.Expired(nil, now, max)
		for _, l := range leases {
			ids = append(ids, l.ID)
		}
		if !more || len(leases) > 0 {
			return ids
		}
	}
}

func wantEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if reflect.DeepEqual(got, want) {
		return // faster than cmp.Diff
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("%s (-want +got):\n%s", what, diff)
	}
}

func wantError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got error %v, want %v", what, got, want)
	}
}

func TestGrantRenewRevoke(t *testing.T) {
	table := New()
	_, err := table.Renew(7, 0)
	wantError(t, "renew of a missing lease", err, kv.ErrLeaseNotFound)
	wantEqual(t, "next deadline of an empty table", table.NextDeadline(), math.MaxInt64)

	l, err := table.Grant(7, 1000, 500)
	wantError(t, "grant", err, nil)
	wantEqual(t, "granted lease", l, Lease{ID: 7, TTL: 1000, Deadline: 1500})
	_, err = table.Grant(7, 5, 500)
	wantError(t, "second grant of the same ID", err, kv.ErrLeaseExists)

	l, err = table.Renew(7, 900)
	wantError(t, "renew", err, nil)
	wantEqual(t, "renewed lease", l, Lease{ID: 7, TTL: 1000, Deadline: 1900, Generation: 1})
	wantEqual(t, "expired leases before the renewed deadline", expiredIDs(table, 1899, 10), nil)
	wantEqual(t, "expired leases at the deadline", expiredIDs(table, 1900, 10), []kv.LeaseID{7})
	wantEqual(t, "remaining time before the deadline", l.Remaining(1000), 900*time.Millisecond)
	wantEqual(t, "remaining time after the deadline", l.Remaining(5000), 0)

	table.Attach(7, []byte("a"))
	wantEqual(t, "first revoke", table.Revoke(7), true)
	wantEqual(t, "second revoke", table.Revoke(7), false)
	wantEqual(t, "attached keys after the revoke", table.Attached(), 0)
	wantEqual(t, "next deadline after the revoke", table.NextDeadline(), math.MaxInt64)
}

// A renewal does not update the index of deadlines. Expired updates it, and each
// call updates a limited number of entries.
func TestExpiredUpdatesRenewedLeases(t *testing.T) {
	table := New()
	for id := kv.LeaseID(1); id <= 1000; id++ {
		if _, err := table.Grant(id, 100, 0); err != nil {
			t.Fatal(err)
		}
	}
	for id := kv.LeaseID(1); id <= 1000; id++ {
		if id != 500 {
			if _, err := table.Renew(id, 50); err != nil {
				t.Fatal(err)
			}
		}
	}
	leases, more := table.Expired(nil, 100, 10)
	wantEqual(t, "expired leases of the first call", leases, nil)
	wantEqual(t, "more after the first call", more, true)
	wantEqual(t, "expired leases", expiredIDs(table, 100, 10), []kv.LeaseID{500})
	table.Revoke(500)
	for {
		if _, more := table.Expired(nil, 100, 10); !more {
			break
		}
	}
	wantEqual(t, "next deadline", table.NextDeadline(), 150)
	table.deadlines.check(t)
}

// modelTest makes random changes to a table and to maps that model it.
type modelTest struct {
	t        *testing.T
	rng      *rand.Rand
	table    *Table
	leases   map[kv.LeaseID]Lease
	attached map[kv.LeaseID]map[string]bool
	ttls     map[string]kv.Time
	now      kv.Time
}

// TestTableMatchesModel also encodes and decodes the table during the run.
func TestTableMatchesModel(t *testing.T) {
	m := &modelTest{
		t: t, rng: rand.New(rand.NewPCG(3, 4)), table: New(),
		leases: map[kv.LeaseID]Lease{}, attached: map[kv.LeaseID]map[string]bool{}, ttls: map[string]kv.Time{},
	}
	for i := range 20_000 {
		m.now += kv.Time(m.rng.IntN(3))
		m.step()
		if i%1000 == 0 {
			m.table = encodeAndDecode(t, m.table)
		}
	}
	wantEqual(t, "number of leases", m.table.Len(), len(m.leases))
	wantEqual(t, "number of TTLs", m.table.TTLs(), len(m.ttls))
	for l := range m.table.All() {
		wantEqual(t, fmt.Sprintf("lease %d", l.ID), l, m.leases[l.ID])
		var got, want []string
		for key := range m.table.Keys(l.ID) {
			got = append(got, string(key))
		}
		for key := range m.attached[l.ID] {
			want = append(want, key)
		}
		slices.Sort(want)
		wantEqual(t, fmt.Sprintf("keys of lease %d", l.ID), got, want)
	}
}

func (m *modelTest) step() {
	id, key := kv.LeaseID(1+m.rng.IntN(50)), fmt.Sprintf("k%d", m.rng.IntN(200))
	switch l, exists := m.leases[id]; m.rng.IntN(8) {
	case 0, 1:
		granted, err := m.table.Grant(id, int64(1+m.rng.IntN(200)), m.now)
		if (err != nil) != exists {
			m.t.Fatalf("grant of lease %d at time %d: got error %v; the lease exists: %v", id, m.now, err, exists)
		}
		if !exists {
			m.leases[id], m.attached[id] = granted, map[string]bool{}
		}
	case 2, 3:
		renewed, err := m.table.Renew(id, m.now)
		if (err == nil) != exists {
			m.t.Fatalf("renewal of lease %d at time %d: got error %v; the lease exists: %v", id, m.now, err, exists)
		}
		if exists {
			l.Deadline, l.Generation = m.now+kv.Time(l.TTL), l.Generation+1
			m.leases[id] = l
			wantEqual(m.t, "renewed lease", renewed, l)
		}
	case 4, 5:
		if exists {
			m.table.Attach(id, []byte(key))
			m.attached[id][key] = true
		}
	case 6:
		expires := kv.Time(m.rng.IntN(2)) * (m.now + kv.Time(1+m.rng.IntN(300)))
		m.table.SetTTL([]byte(key), m.ttls[key], expires)
		m.ttls[key] = expires
		if expires == 0 {
			delete(m.ttls, key)
		}
	case 7:
		m.expireLeases()
		m.expireKeys()
	}
}

func (m *modelTest) expireLeases() {
	var want []kv.LeaseID
	for id, l := range m.leases {
		if l.Deadline <= m.now {
			want = append(want, id)
		}
	}
	slices.Sort(want)
	got := expiredIDs(m.table, m.now, 1000)
	slices.Sort(got)
	wantEqual(m.t, fmt.Sprintf("expired leases at time %d", m.now), got, want)
	for _, id := range want {
		m.table.Revoke(id)
		delete(m.leases, id)
		delete(m.attached, id)
	}
}

func (m *modelTest) expireKeys() {
	got, want := map[string]kv.Time{}, map[string]kv.Time{}
	last := kv.Time(0)
	for expires, key := range m.table.ExpiredKeys(m.now) {
		if expires < last {
			m.t.Fatalf("keys are not sorted by expiry time: %d follows %d", expires, last)
		}
		got[string(key)], last = expires, expires
	}
	for key, expires := range m.ttls {
		if expires <= m.now {
			want[key] = expires
		}
	}
	wantEqual(m.t, fmt.Sprintf("expired keys at time %d", m.now), got, want)
	for key, expires := range want {
		m.table.SetTTL([]byte(key), expires, 0)
		delete(m.ttls, key)
	}
}

func encode(t testing.TB, table *Table) []byte {
	t.Helper()
	var buf bytes.Buffer
	w := bufio.NewWriter(&buf)
	if err := errors.Join(table.Write(w), w.Flush()); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

// encodeAndDecode checks that Read returns an equal table and does not read the
// bytes after it.
func encodeAndDecode(t testing.TB, table *Table) *Table {
	t.Helper()
	data := encode(t, table)
	r := bufio.NewReader(bytes.NewReader(append(slices.Clone(data), "rest"...)))
	decoded, err := Read(r)
	if err != nil {
		t.Fatal(err)
	}
	if rest, _ := r.Peek(5); string(rest) != "rest" {
		t.Fatalf("bytes after the table: got %q, want %q", rest, "rest")
	}
	if again := encode(t, decoded); !bytes.Equal(again, data) {
		t.Fatalf("encoding of the decoded table: got %x, want %x", again, data)
	}
	return decoded
}

func sampleTable(t testing.TB) *Table {
	table := New()
	for id := kv.LeaseID(1); id < 4; id++ {
		if _, err := table.Grant(id, 1000, 10); err != nil {
			t.Fatal(err)
		}
		table.Attach(id, fmt.Appendf(nil, "key%d", id))
	}
	table.SetTTL([]byte("ttl"), 0, 99)
	return table
}

func TestCopyDoesNotChange(t *testing.T) {
	table := sampleTable(t)
	frozen := table.Copy()
	before := encode(t, frozen)
	for id := kv.LeaseID(1); id < 4; id++ {
		table.Revoke(id)
	}
	table.SetTTL([]byte("ttl"), 99, 0)
	wantEqual(t, "leases in the table", table.Len(), 0)
	wantEqual(t, "leases in the copy", frozen.Len(), 3)
	wantEqual(t, "encoding of the copy", encode(t, frozen), before)
}

func FuzzRead(f *testing.F) {
	f.Add(encode(f, New()))
	f.Add(encode(f, sampleTable(f)))
	f.Fuzz(func(t *testing.T, data []byte) {
		table, err := Read(bufio.NewReader(bytes.NewReader(data)))
		if err != nil {
			wantError(t, "read", err, errMalformed)
			return
		}
		for _, s := range [...]*set{table.deadlines, table.attached, table.ttls} {
			s.check(t)
		}
		encodeAndDecode(t, table)
	})
}

func BenchmarkRenewOneOfAMillion(b *testing.B) {
	table := New()
	const n = 1_000_000
	for id := kv.LeaseID(1); id <= n; id++ {
		_, _ = table.Grant(id, 10_000, 0)
	}
	rng := rand.New(rand.NewPCG(1, 1))
	now := kv.Time(0)
	b.ReportAllocs()
	for b.Loop() {
		now++
		_, _ = table.Renew(kv.LeaseID(1+rng.IntN(n)), now/1000)
	}
}

func BenchmarkCopyAMillion(b *testing.B) {
	table := New()
	for id := kv.LeaseID(1); id <= 1_000_000; id++ {
		_, _ = table.Grant(id, 10_000, 0)
	}
	b.ReportAllocs()
	for b.Loop() {
		table.Copy()
	}
}

func BenchmarkSetTTL(b *testing.B) {
	table := New()
	key := make([]byte, 32)
	rng := rand.New(rand.NewPCG(1, 1))
	expires := make([]kv.Time, 100_000)
	b.ReportAllocs()
	for b.Loop() {
		i := rng.IntN(len(expires))
		binary.BigEndian.PutUint32(key, uint32(i))
		next := expires[i] + kv.Time(1+rng.IntN(1000))
		table.SetTTL(key, expires[i], next)
		expires[i] = next
	}
}
