package events

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/observe"
)

// TestSlowLogLimit checks that ten slow requests per second are logged, and that the next line
// counts the others.
func TestSlowLogLimit(t *testing.T) {
	var log bytes.Buffer
	s, now := new(slowLog), time.Now()
	write := func(n int) string {
		log.Reset()
		for range n {
			s.write(slog.New(slog.NewTextHandler(&log, nil)), &observe.API{Op: observe.OpPut, Result: "ok", Duration: time.Second}, now)
		}
		return log.String()
	}
	if got := write(1000); strings.Count(got, "\n") != maxSlowLines || strings.Contains(got, "unlogged") {
		t.Errorf("1000 requests in one second: want %d lines without \"unlogged\", got:\n%s", maxSlowLines, got)
	}
	now = now.Add(time.Second)
	if got := write(2); strings.Count(got, "\n") != 2 || strings.Count(got, "unlogged=990") != 1 {
		t.Errorf("2 requests in the next second: want 2 lines, one with unlogged=990, got:\n%s", got)
	}
}
