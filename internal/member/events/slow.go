package events

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/concord-kv/concord/observe"
)

// maxSlowLines is the maximum number of slow requests that are logged per second. If a disk hangs,
// all requests become slow at once. Without a limit, the log messages about the disk would be hard
// to find among those about the requests.
const maxSlowLines = 10

type slowLog struct {
	mu       sync.Mutex
	second   time.Time // start of the current second
	lines    int       // lines in that second
	unlogged int       // requests that were not logged since the last line
}

// write logs how long each stage of a slow request took. The line contains no key, value or user
// name.
func (s *slowLog) write(to *slog.Logger, ev *observe.API, now time.Time) {
	unlogged, ok := s.admit(now)
	if !ok {
		return
	}
	attrs := make([]slog.Attr, 0, 12)
	attrs = append(attrs,
		slog.String("op", ev.Op.String()), slog.Duration("took", ev.Duration), slog.String("result", ev.Result),
		slog.Int("keys", ev.Keys), slog.Int64("bytes", ev.Bytes))
	if ev.Level != "" {
		attrs = append(attrs, slog.String("level", ev.Level))
	}
	if p := ev.Phases; p != (observe.Phases{}) {
		attrs = append(attrs, slog.Duration("queued", p.Queued), slog.Duration("logged", p.Logged),
			slog.Duration("committed", p.Committed), slog.Duration("applied", p.Applied))
	}
	if unlogged > 0 {
		attrs = append(attrs, slog.Int("unlogged", unlogged))
	}
	to.LogAttrs(context.Background(), slog.LevelWarn, "slow request", attrs...)
}

// admit reports whether a slow request may be logged now. If so, it also returns the number of slow
// requests that were not logged since the last log line.
func (s *slowLog) admit(now time.Time) (unlogged int, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.second) >= time.Second {
		s.second = now
		s.lines = 0
	}
	if s.lines == maxSlowLines {
		s.unlogged++
		return 0, false
	}
	s.lines++
	unlogged = s.unlogged
	s.unlogged = 0
	return unlogged, true
}
