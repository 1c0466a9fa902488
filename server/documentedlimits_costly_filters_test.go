//go:build netns

package server_test

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"regexp/syntax"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestCostlyNumberOfPatternBytes(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		// Package regexp keeps three copies of the ranges of each repetition, with 4 bytes per
		// bound.
		classBytes := 3 * 4 * len(must(syntax.Parse(`\pL`, syntax.Perl))(t).Rune)
		request := func(percent int) string {
			where := fmt.Sprintf(`a matches "\\pL{%d}"`, (2<<20)*percent/100/classBytes)
			return "GET /v1/keys?prefix=none&where=" + url.QueryEscape(where)
		}
		m.expect(request(98), "", "", 200, "")
		m.expect(request(102), "", "", 400, "too large together")
	})
}

// countFilters returns how many goroutines evaluate a costly filter, and how many wait for that.
func countFilters() (running, waiting int) {
	stacks := make([]byte, 4<<20)
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		switch {
		case !strings.Contains(stack, "filter.(*turns).run"):
		case strings.Contains(stack, "filter.(*run).eval"):
			running++
		case strings.Contains(stack, "Acquire"):
			waiting++
		}
	}
	return running, waiting
}

// With six cores, a caller has three.
func TestCostlyNumberOfFiltersPerCaller(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(6))
	for size, want := range map[int]int{8 << 10: 3, 512 << 10: 2, 512<<10 + 1: 1} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			const calls = 6
			m := serveOnDisk(t, new(vfs.Mem))
			list := "[" + strings.Repeat("5e-324,", 700) + "1"
			m.fill("k", 1, 50, list+strings.Repeat(" ", size-len(list)-1)+"]")
			target := m.base + "/v1/keys?keys-only&prefix=k&where=" + url.QueryEscape("any(value, 1 in value)")
			var calling sync.WaitGroup
			defer calling.Wait()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			for range calls {
				request := must(http.NewRequestWithContext(ctx, "GET", target, nil))(t)
				calling.Go(func() {
					if response, err := m.web.Do(request); err == nil {
						response.Body.Close()
					}
				})
			}
			poll.Until(t, "the permitted filters run, and the others wait", func() bool {
				running, waiting := countFilters()
				if running > want {
					t.Fatalf("%d filters run at once, want %d", running, want)
				}
				return running == want && waiting == calls-want
			})
		})
	}
}
