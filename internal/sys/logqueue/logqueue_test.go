package logqueue

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// output blocks until the channel open is closed.
type output struct {
	open  chan struct{}
	lines []string
}

func (o *output) Write(b []byte) (int, error) {
	<-o.open
	o.lines = append(o.lines, strings.TrimSpace(string(b)))
	return len(b), nil
}

func TestBlockedHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &output{open: make(chan struct{})}
		log := Wrap(slog.New(slog.NewTextHandler(out, nil))).With("a", 1).WithGroup("g")
		if Wrap(log) != log {
			t.Error("Wrap has added a second queue")
		}
		log.Debug("disabled")
		reused := []int{0}
		for i := range 1 + capacity + 7 { // the handler holds the first record
			reused[0] = i
			log.Info("line", "i", reused)
			synctest.Wait()
		}
		began := time.Now()
		Flush(log)
		Flush(log)
		if took := time.Since(began); took != flushTimeout {
			t.Errorf("two calls of Flush took %v, want %v", took, flushTimeout)
		}
		close(out.open)
		synctest.Wait()
		log.Info("last")
		Flush(log)

		var want []string
		for i := range 1 + capacity {
			want = append(want, fmt.Sprintf("a=1 g.i=[%d]", i))
		}
		want = append(want, `" lines=7`, "last a=1")
		if len(out.lines) != len(want) {
			t.Fatalf("got %d lines, want %d", len(out.lines), len(want))
		}
		for i, line := range out.lines {
			if !strings.HasSuffix(line, want[i]) {
				t.Fatalf("line %d is %q, want the end %q", i, line, want[i])
			}
		}
	})
}
