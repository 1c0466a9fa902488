package replica

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
)

// levelRaft is the log level of raft's debug, info and warning messages. It is below
// debug, because this package logs the same events in shorter form.
const levelRaft = slog.LevelDebug - 4

// raftLogger passes raft's messages to a slog.Logger.
type raftLogger struct{ logger *slog.Logger }

// perEntryPrefix is the start of a log line that raft writes for every entry that is already
// durable. raftLogger drops these lines.
const perEntryPrefix = "entry at "

func (l raftLogger) printf(level slog.Level, format string, args []any) {
	if strings.HasPrefix(format, perEntryPrefix) {
		return
	}
	if l.logger.Enabled(context.Background(), level) {
		l.logger.Log(context.Background(), level, "raft", "message", fmt.Sprintf(format, args...))
	}
}

func (l raftLogger) Infof(format string, v ...any)  { l.printf(levelRaft, format, v) }
func (l raftLogger) Errorf(format string, v ...any) { l.printf(slog.LevelWarn, format, v) }
