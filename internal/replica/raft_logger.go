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

// raftLogger passes raft's messages to a slog.Logger, which may be nil. Instead of
// ending the process after a fatal error, it panics.
type raftLogger struct{ logger *slog.Logger }

func (l raftLogger) print(level slog.Level, args []any) {
	if l.logger != nil {
		l.logger.Log(context.Background(), level, "raft", "message", fmt.Sprint(args...))
	}
}

// perEntryPrefix is the start of a log line that raft writes for every entry that is already
// durable. raftLogger drops these lines.
const perEntryPrefix = "entry at "

func (l raftLogger) printf(level slog.Level, format string, args []any) {
	if strings.HasPrefix(format, perEntryPrefix) {
		return
	}
	if l.logger != nil && l.logger.Enabled(context.Background(), level) {
		l.logger.Log(context.Background(), level, "raft", "message", fmt.Sprintf(format, args...))
	}
}

// The following methods implement raft.Logger.

func (l raftLogger) Debug(v ...any)                   { l.print(levelRaft, v) }
func (l raftLogger) Debugf(format string, v ...any)   { l.printf(levelRaft, format, v) }
func (l raftLogger) Info(v ...any)                    { l.print(levelRaft, v) }
func (l raftLogger) Infof(format string, v ...any)    { l.printf(levelRaft, format, v) }
func (l raftLogger) Warning(v ...any)                 { l.print(levelRaft, v) }
func (l raftLogger) Warningf(format string, v ...any) { l.printf(levelRaft, format, v) }
func (l raftLogger) Error(v ...any)                   { l.print(slog.LevelWarn, v) }
func (l raftLogger) Errorf(format string, v ...any)   { l.printf(slog.LevelWarn, format, v) }
func (l raftLogger) Fatal(v ...any)                   { panic(fmt.Sprint(v...)) }
func (l raftLogger) Fatalf(format string, v ...any)   { panic(fmt.Sprintf(format, v...)) }
func (l raftLogger) Panic(v ...any)                   { panic(fmt.Sprint(v...)) }
func (l raftLogger) Panicf(format string, v ...any)   { panic(fmt.Sprintf(format, v...)) }
