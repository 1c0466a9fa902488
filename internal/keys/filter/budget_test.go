package filter

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// nested returns the name "a" with the given texts around it, repeated for each level.
func nested(before, after string, levels int) string {
	return strings.Repeat(before, levels) + "a" + strings.Repeat(after, levels)
}

// compileMeasured is like Compile, and also returns the number of allocated bytes.
func compileMeasured(expression string) (_ *Filter, allocated uint64, _ error) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f, err := Compile(expression)
	runtime.ReadMemStats(&after)
	return f, after.TotalAlloc - before.TotalAlloc, err
}

// Compile rejects an expensive expression before it does the expensive work.
func TestCompilationBudget(t *testing.T) {
	matches := func(pattern string) string { return "raw matches `" + pattern + "`" }
	for _, c := range []struct{ name, expression, want string }{
		{"repeated text", matches("(?:" + strings.Repeat("a", 3300) + "){1000}"), "the limit is 500"},
		{"nested repetitions", matches("((" + strings.Repeat("a?", 700) + "){30}){0,30}"), "the limit is 500"},
		{"open repetition", matches("(?:" + strings.Repeat("a", 3000) + "){1000,}"), "the limit is 500"},
		{"ranges without case", matches("(?i)[" + strings.Repeat("B-\U0001e942", 335) + "]"), "character classes"},
		{"escaped ranges", matches("(?si:[" + strings.Repeat(`\x42-\x{01e942}`, 200) + "])"), "character classes"},
		{"ranges in many patterns", "a" + strings.Repeat("||"+matches("(?i)[B-\U0001e942]"), 100), "character classes"},
		{"Unicode classes", matches("[" + strings.Repeat(`\pL`, 1300) + "]"), "character classes"},
		{"negated Unicode classes", matches("(?i)" + strings.Repeat(`\PL|`, 1000)), "character classes"},
		{"one large range", matches(`(?i)^[a-z\x{80}-\x{10FFFF}]+$`), ""},
		{"many ranges of a script", matches("(?i)" + strings.Repeat(`[一-龥а-я]`, 20)), ""},
		{"large ranges with case", matches(strings.Repeat("[B-\U0001e942]", 300)), ""},
		{"longest repetition", matches("a{498}"), ""},
		{"optional groups", matches("(?:(a)|b*){1,60}"), ""},
		{"nested defaults", nested("(", "?:a)", 18), "too complex"},
		{"nested chains", nested("a<(", ")<a", 18), "too complex"},
		{"nested defaults in a function", "any(l, " + nested("(", "?:a)", 18) + ")", "too complex"},
		{"most nodes", "!!" + nested("(", "?:a)", 12) + "||a" + strings.Repeat("<a", 1024), ""},
		{"one node too many", "!!!" + nested("(", "?:a)", 12) + "||a" + strings.Repeat("<a", 1024), "too complex"},
		{"longest chain", nested("", "<a", MaxLength/2-1), ""},
		{"longest chain of fields", "any(l," + nested("", "<.a", MaxLength/3-3) + ")", ""},
	} {
		_, used, err := compileMeasured(c.expression)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got the error %v, want %q", c.name, err, c.want)
		}
		if used > 8<<20 {
			t.Errorf("%s: the compilation has allocated %d bytes", c.name, used)
		}
	}
}

func TestSetCompilesConcurrently(t *testing.T) {
	var s Set
	filters := make([]*Filter, 8)
	var running sync.WaitGroup
	for i := range filters {
		running.Go(func() { filters[i], _ = s.compile(t.Context(), "", `raw matches "(?i)[一-龥]"`) })
	}
	running.Wait()
	for _, f := range filters {
		if f == nil || f.program != filters[0].program {
			t.Fatalf("got the filters %p and %p, want one filter", f, filters[0])
		}
	}
}

// TestEvaluationStops ends the context during the evaluation for the third key.
func TestEvaluationStops(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{})
	var events []kv.Event
	for i := range 20 {
		key := fmt.Sprint("a", i)
		if _, err := kv.Put(t.Context(), store, key, "1"); err != nil {
			t.Fatal(err)
		}
		events = append(events, kv.Event{Type: kv.PutEvent, KV: kv.KeyValue{Key: []byte(key), ModRevision: 2, Version: 1}})
	}
	for name, evaluate := range map[string]func(context.Context, *Filter) error{
		"Find": func(ctx context.Context, f *Filter) error {
			_, err := Find(ctx, store, kv.Range{Key: []byte("a"), End: []byte("b")}, f)
			return err
		},
		"SelectContext": func(ctx context.Context, f *Filter) error {
			_, err := Selection{Where: f}.SelectContext(ctx, events)
			return err
		},
		"MatchContext": func(ctx context.Context, f *Filter) (err error) {
			for i := range events {
				_, err = f.MatchContext(ctx, &events[i].KV)
			}
			return err
		},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		evaluations := 0
		f := &Filter{program: &program{condition: term{eval: func(*run) any {
			evaluations++
			if evaluations == 3 {
				cancel()
			}
			return true
		}}}}
		if err := evaluate(ctx, f); !errors.Is(err, context.Canceled) || evaluations != 3 {
			t.Errorf("%s: got %v after %d evaluations, want a cancellation after 3", name, err, evaluations)
		}
		cancel()
	}
}

// A watch that ends must not store a result for other watches with the same filter.
func TestCanceledWatchSharesNoResult(t *testing.T) {
	var s Set
	first, _ := s.compile(t.Context(), "", "version == 1")
	second, _ := s.compile(t.Context(), "", "version == 1")
	events := []kv.Event{{Type: kv.PutEvent, KV: kv.KeyValue{Key: []byte("a"), ModRevision: 2, Version: 1}}}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := (Selection{Where: first}).SelectContext(ctx, events); err == nil {
		t.Error("no error after the cancellation")
	}
	if got := (Selection{Where: second}).Select(events); len(got) != 1 {
		t.Errorf("the second watch has received %d events, want 1", len(got))
	}
}

func TestNegateSmallestInteger(t *testing.T) {
	f, err := Compile("-n == m")
	if err != nil {
		t.Fatal(err)
	}
	if match, err := f.Match(&kv.KeyValue{Value: []byte(`{"n":-9223372036854775808,"m":9223372036854775808}`)}); !match {
		t.Errorf("got no match and the error %v", err)
	}
}

// A follower may not have applied a permission that the cluster has already granted.
func TestCompileForOnALaggingMember(t *testing.T) {
	lagging := pager.ReaderFunc(func(_ context.Context, r kv.Range) (kv.RangeResult, error) {
		if r.Level == kv.Eventual {
			return kv.RangeResult{}, kv.ErrPermissionDenied
		}
		return kv.RangeResult{}, nil
	})
	for level, want := range map[kv.ReadLevel]error{kv.Strong: nil, kv.Eventual: kv.ErrPermissionDenied} {
		if _, err := new(Set).CompileFor(t.Context(), lagging, "", "a", kv.Range{Key: []byte("k"), Level: level}); !errors.Is(err, want) {
			t.Errorf("level %v: got %v, want %v", level, err, want)
		}
	}
}
