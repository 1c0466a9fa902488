package filter

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

func filterOf(t *testing.T, s *Set, caller, expression string) *Filter {
	t.Helper()
	f, err := s.compile(t.Context(), caller, expression)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func keyOfSize(size int) *kv.KeyValue {
	return &kv.KeyValue{ModRevision: 2, Value: []byte(`{"a":1}` + strings.Repeat(" ", size-7))}
}

func TestCallersTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Set
		greedy, other := filterOf(t, &s, "greedy", "a == 1"), filterOf(t, &s, "other", "a == 1")
		long := filterOf(t, &s, "greedy", "a in "+listOf("1", stepsPerLap))
		var running sync.WaitGroup
		for range 100 {
			running.Go(func() {
				_ = s.turns.run(t.Context(), "greedy", maxJSON, func() error { time.Sleep(time.Second); return nil })
			})
		}
		synctest.Wait()
		running.Go(func() { greedy.matchShared(t.Context(), keyOfSize(2000)) })
		synctest.Wait()
		began := time.Now()
		if !other.matchShared(t.Context(), keyOfSize(2000)).match || time.Since(began) > 0 {
			t.Error("a watch has waited for another caller's watch with the same expression")
		}
		for _, c := range []struct {
			filter *Filter
			size   int
			end    time.Duration
		}{{greedy, smallJSON, 0}, {other, maxJSON / 4, 0}, {other, maxJSON, time.Second}, {long, 10, 100 * time.Second}} {
			if match, err := c.filter.Match(keyOfSize(c.size)); !match || time.Since(began) != c.end {
				t.Errorf("%s with %d bytes: got %v, %v after %v, want a match after %v", c.filter.caller, c.size, match, err, time.Since(began), c.end)
			}
		}
		running.Wait()
		if len(s.turns.callers) != 0 {
			t.Errorf("idle callers remain: %v", s.turns.callers)
		}
	})
}

func TestCallerName(t *testing.T) {
	as := func(user string) context.Context { return kv.WithCaller(t.Context(), kv.Caller{User: user}) }
	if callerName(as(""), "10.0.0.1:1") != callerName(as(""), "10.0.0.1:2") || callerName(as("a"), "x:1") != callerName(as("a"), "y:1") {
		t.Error("a second connection is a second caller")
	}
	if callerName(as(""), "10.0.0.1:1") == callerName(as(""), "10.0.0.2:1") || callerName(as("a"), "x:1") == callerName(as("b"), "x:1") {
		t.Error("two callers have one name")
	}
}

func TestPanicReleasesTurnAndResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Set
		first, second := filterOf(t, &s, "", "a == 1"), filterOf(t, &s, "", "a == 1")
		condition := first.condition
		first.condition = term{eval: func(*run) any { panic("fault") }}
		func() {
			defer func() { _ = recover() }()
			first.matchShared(t.Context(), keyOfSize(maxJSON))
			t.Error("no panic")
		}()
		first.condition = condition
		if !second.matchShared(t.Context(), keyOfSize(maxJSON)).match {
			t.Error("no match after the panic")
		}
	})
}

// The sleeps stand for other work on a loaded machine.
func TestOnlyCPUTimeCounts(t *testing.T) {
	m := meter{hasTurn: true}
	defer m.close()
	for range 2 * maxTime / maxLap {
		time.Sleep(maxLap)
		if !m.advance(stepsPerLap) {
			t.Fatalf("the evaluation has stopped after %v", m.used)
		}
	}
}

// An earlier evaluation of the same value may have been faster, so the client may have the key.
func TestKeyLeavesAfterTimeLimit(t *testing.T) {
	f := compile(t, "any(value, any(value, any(value, # == 1)))")
	prev := &kv.KeyValue{Value: []byte(listOf("1", 2000))}
	if _, err := f.Match(prev); !errors.Is(err, errTimeLimit) {
		t.Fatalf("got %v, want the time limit", err)
	}
	got := Selection{Where: f}.Select([]kv.Event{{Type: kv.DeleteEvent, Prev: prev}})
	if len(got) != 1 || got[0].Match != kv.MatchLeave {
		t.Errorf("got %d events, want one with which the key leaves", len(got))
	}
}

// An earlier evaluation of the same value may have been slower, so the client may lack the key.
func TestKeyEntersAgainNearTimeLimit(t *testing.T) {
	for used, enters := range map[time.Duration]int{certainTime: 0, certainTime + 1: 1} {
		f := &Filter{program: &program{condition: term{eval: func(r *run) any { r.used = used; return true }}}}
		got := Selection{Where: f, Changed: true}.Select([]kv.Event{{Type: kv.PutEvent, KV: *keyOfSize(10), Prev: keyOfSize(10)}})
		if len(got) != enters || enters > 0 && got[0].Match != kv.MatchEnter {
			t.Errorf("after %v: got the events %v, want %d with which the key enters", used, got, enters)
		}
	}
}
