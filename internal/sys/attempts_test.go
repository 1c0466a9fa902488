package sys_test

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/kv"
)

func TestAttemptsFailing(t *testing.T) {
	broken := errors.New("broken")
	for name, test := range map[string]struct {
		rounds   []error
		pause    time.Duration
		count    int // 0: the task does not keep failing
		warnings int
	}{
		"one failure":      {rounds: []error{broken}, pause: time.Hour},
		"short":            {rounds: []error{broken, broken, broken}, pause: time.Second},
		"lasting":          {rounds: []error{broken, broken, broken, broken}, pause: 5 * time.Second, count: 4, warnings: 1},
		"rare":             {rounds: []error{broken, broken, broken}, pause: time.Hour, count: 3, warnings: 2},
		"interrupted":      {rounds: []error{broken, nil, broken}, pause: time.Minute},
		"repaired":         {rounds: []error{broken, broken, nil}, pause: time.Minute, warnings: 1},
		"without a leader": {rounds: []error{kv.ErrNoLeader, kv.ErrNoLeader}, pause: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log bytes.Buffer
				tracker := attempts.New(slog.New(slog.NewTextHandler(&log, nil)))
				ctx := attempts.NewContext(t.Context(), tracker)
				for _, err := range test.rounds {
					attempts.Record(ctx, "task", err)
					attempts.Record(ctx, "other task", nil)
					time.Sleep(test.pause)
				}
				count := 0
				for _, f := range tracker.Failing() {
					count += f.Count
				}
				if warnings := strings.Count(log.String(), "keeps failing"); count != test.count || warnings != test.warnings {
					t.Errorf("%d failures and %d warnings, want %d and %d", count, warnings, test.count, test.warnings)
				}
			})
		})
	}
}

func TestReminder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r attempts.Reminder
		lines := 0
		for range 25 {
			if r.IsDue() {
				lines++
			}
			time.Sleep(time.Minute)
		}
		if lines != 3 {
			t.Errorf("a failure of 25 minutes is logged %d times, want 3", lines)
		}
		if first, second := r.End(), r.End(); !first || second {
			t.Errorf("two successes end the failure: %t and %t, want only the first", first, second)
		}
		if !r.IsDue() {
			t.Error("a new failure is not logged")
		}
	})
}
