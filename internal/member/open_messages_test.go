package member

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"
)

// TestOpenTwice checks that the error does not refer to another process if this process has opened
// the directory.
func TestOpenTwice(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	open(t, dir)
	if _, err := openWith(t.Context(), dir); err == nil || !strings.Contains(err.Error(), "locked by this process") {
		t.Errorf("got %v, want an error that names this process", err)
	}
}

// TestWaitingMemberLogsOnce checks that a member does not repeat the reason while it waits for
// other members.
func TestWaitingMemberLogsOnce(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		var log logBuffer
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := newDiscoveryCluster(t, 1, 3).tryOpen(ctx, 0, Logger(slog.New(slog.NewTextHandler(&log, nil)))); err == nil {
			t.Fatal("one member has formed a cluster of three")
		}
		if text := log.String(); strings.Count(text, "waiting for more members") > 1 || strings.Count(text, "\n") > 5 {
			t.Errorf("got this log, want at most five lines and one reason:\n%s", text)
		}
	})
}
