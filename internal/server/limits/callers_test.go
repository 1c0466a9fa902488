package limits

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

// TestRateLimiter checks the burst and the rate of two callers.
func TestRateLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRateLimiter(10, 5)
		alice, bob := r.key('u', "alice"), r.key('u', "bob")
		for range 5 {
			if wait := r.take(alice); wait > 0 {
				t.Fatalf("request within the burst: wait %v, want 0", wait)
			}
		}
		if wait := r.take(alice); wait != 100*time.Millisecond {
			t.Errorf("request above the burst: wait %v, want 100ms", wait)
		}
		if wait := r.take(bob); wait > 0 {
			t.Errorf("first request of another caller: wait %v, want 0", wait)
		}
		time.Sleep(100*time.Millisecond - 1)
		if wait := r.take(alice); wait != 1 {
			t.Errorf("request 1 ns too early: wait %v, want 1ns", wait)
		}
		time.Sleep(time.Nanosecond)
		if wait := r.take(alice); wait > 0 {
			t.Errorf("request at the right time: wait %v, want 0", wait)
		}
		admitted := 0
		for range 1000 {
			time.Sleep(10 * time.Millisecond)
			if r.take(alice) == 0 {
				admitted++
			}
		}
		if admitted < 99 || admitted > 101 {
			t.Errorf("admitted %d requests in 10 s at 10 per second, want 100", admitted)
		}
		time.Sleep(time.Hour)
		for i := range 6 {
			if wait := r.take(alice); wait > 0 != (i == 5) {
				t.Errorf("request %d after an hour: wait %v", i+1, wait)
			}
		}
	})
}

// TestCallerTableIsBounded checks that many callers replace old entries, and
// that the table does not grow.
func TestCallerTableIsBounded(t *testing.T) {
	r := newRateLimiter(1000, 2)
	allocs := testing.AllocsPerRun(1000, func() { r.take(r.key('a', "10.0.0.1")) })
	if allocs != 0 {
		t.Errorf("a request costs %v allocations", allocs)
	}
	for i := range 2 * tableShards * tableSets * tableWays {
		if wait := r.take(r.key('a', fmt.Sprint(i))); wait > 0 {
			t.Fatalf("caller %d waits %v for its first request", i, wait)
		}
	}
}

// TestSlowReaders checks that a write is aborted after slowReaderChecks checks,
// but not if it ends between them.
func TestSlowReaders(t *testing.T) {
	s := newSlowReaders(time.Minute)
	var cut atomic.Int64
	stuck, busy, idle := new(pendingWrite), new(pendingWrite), new(pendingWrite)
	for _, w := range []*pendingWrite{stuck, busy, idle} {
		w.abort = func() { cut.Add(1) }
		defer s.add(w)()
	}
	stuck.abort = func() { cut.Add(100) }
	s.begin(stuck)
	for range slowReaderChecks {
		s.begin(busy)
		s.check()
		busy.end()
	}
	if cut.Load() != 0 {
		t.Errorf("aborted %d writes too early", cut.Load())
	}
	s.check()
	if cut.Load() != 100 {
		t.Errorf("aborted %d, want 100 for the blocked write", cut.Load())
	}
	for range 3 * slowReaderChecks {
		s.check()
	}
	if cut.Load() != 100 {
		t.Errorf("aborted %d after further checks, want 100", cut.Load())
	}
}

func TestKeyedCounter(t *testing.T) {
	y := keyedCounter{max: 2}
	for i, want := range []bool{true, true, false} {
		if y.acquire(1, 0) != want {
			t.Errorf("acquire %d did not return %v", i+1, want)
		}
	}
	if !y.acquire(2, 0) {
		t.Error("another key cannot acquire a resource")
	}
	y.release(1)
	if !y.acquire(1, 0) {
		t.Error("acquire failed after release")
	}
	y.release(1)
	y.release(1)
	y.release(2)
	if len(y.counts) != 0 {
		t.Errorf("counts has keys without resources: %v", y.counts)
	}
	if y := (keyedCounter{}); !y.acquire(1, 0) || y.counts != nil {
		t.Error("without a limit, acquire failed or counted")
	}
}

func TestAddresses(t *testing.T) {
	for text, want := range map[string]string{
		"10.1.2.3:55":           "10.1.2.3",
		"[2001:db8:1:2:3::4]:5": "2001:db8:1:2::",
		"[::ffff:10.1.2.3]:5":   "10.1.2.3",
		"[fe80::1%eth0]:5":      "fe80::",
		"127.0.0.1:5":           "127.0.0.1 here",
		"[::1]:5":               "::1 here",
		"@":                     "@ here",
		"10.1.2.3":              "10.1.2.3",
	} {
		got := parseAddress(text)
		if here := got.String() + map[bool]string{true: " here"}[got.isLocal()]; here != want {
			t.Errorf("%s: %s", text, here)
		}
		if tcp, err := net.ResolveTCPAddr("tcp", text); err == nil && got != addressOfPeer(tcp) {
			t.Errorf("%s: %v and %v", text, got, addressOfPeer(tcp))
		}
	}
}

func BenchmarkRate(b *testing.B) {
	l := New(Options{Clients: Config{Rate: 1e9, Burst: 1e6}})
	ctx, client := b.Context(), gate.Client{Origin: gate.Origin{Addr: &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 7}}}
	b.Run("take", func(b *testing.B) {
		key := l.requestRate.key('u', "alice")
		for b.Loop() {
			l.requestRate.take(key)
		}
	})
	b.Run("address", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			_, _ = l.admitRequest(ctx, l.identify(ctx, client))
		}
	})
	b.Run("token", func(b *testing.B) {
		b.ReportAllocs()
		with := gate.Client{Credentials: gate.TokenCredentials(kv.NewSecretToken())}
		l.User = func(context.Context, gate.Credentials) kv.Caller { return kv.Caller{User: "token:a", Token: 7} }
		for b.Loop() {
			_, _ = l.admitRequest(ctx, l.identify(ctx, with))
		}
	})
	b.Run("send", func(b *testing.B) {
		w := new(pendingWrite)
		for b.Loop() {
			l.slowReaders.begin(w)
			w.end()
		}
	})
}
