// Package process prepares a process that runs for a long time: its log output, the tuning of the
// Go runtime, and the options of the operating system. [Member.Run] runs one start of a member in
// such a process, for package daemon and for the command that accepts the flags of etcd.
package process

import (
	"bytes"
	"context"
	"io"
	"log"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/input/usererr"
)

const logBuffer = 1 << 20

// LogWriter writes the output of a member in the background. Write never waits and never fails,
// so that a pipe without a reader, a stopped terminal or a full disk does not affect the member.
// Lines that exceed the buffer or cannot be written are lost. LogWriter reports their number as
// soon as the output works again.
type LogWriter struct {
	out io.Writer

	mu      sync.Mutex
	report  func(io.Writer) slog.Handler // formats the report about lost lines
	pending []byte
	lost    int           // lines that are not reported yet
	done    chan struct{} // closed when the running goroutine ends; nil if none is running

	torn bool // the output ends with an incomplete line; only the running goroutine uses this field
}

// NewLogWriter returns a writer that queues log lines for out, so that a blocked output cannot stop
// a member.
func NewLogWriter(out io.Writer) *LogWriter {
	return &LogWriter{out: out, report: func(w io.Writer) slog.Handler { return slog.NewTextHandler(w, nil) }}
}

// Write implements io.Writer. b must contain complete lines.
func (w *LogWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.pending)+len(b) > logBuffer {
		w.lost += countLines(b)
	} else {
		w.pending = append(w.pending, b...)
	}
	if w.done == nil {
		w.done = make(chan struct{})
		go w.writePending()
	}
	return len(b), nil
}

func countLines(b []byte) int { return bytes.Count(b, []byte("\n")) }

// writePending writes all pending lines, and then a warning if lines were lost. If it cannot write
// the warning, the next call tries again.
func (w *LogWriter) writePending() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for failed := false; len(w.pending) > 0 || w.lost > 0 && !failed; {
		lines, lost, format := w.pending, w.lost, w.report
		w.pending, w.lost = nil, 0
		w.mu.Unlock()
		unwritten := w.writeLines(lines)
		if unwritten == 0 && lost > 0 {
			var report bytes.Buffer
			r := slog.NewRecord(time.Now(), slog.LevelWarn, "log lines were lost, because the log output was blocked or failed", 0)
			r.Add("lines", lost)
			_ = format(&report).Handle(context.Background(), r) // a buffer returns no errors
			if w.writeLines(report.Bytes()) == 0 {
				lost = 0
			}
		}
		w.mu.Lock()
		w.lost += unwritten + lost
		failed = unwritten+lost > 0
	}
	close(w.done)
	w.done = nil
}

// writeLines writes the lines in b, and returns the number of lines that it could not write.
func (w *LogWriter) writeLines(b []byte) (unwritten int) {
	if w.torn {
		if _, err := io.WriteString(w.out, "\n"); err != nil {
			return countLines(b)
		}
		w.torn = false
	}
	n, err := w.out.Write(b)
	if err == nil {
		return 0
	}
	w.torn = n > 0 && b[n-1] != '\n'
	return countLines(b[n:])
}

// Wait returns when the queued lines are written, or after the timeout.
func (w *LogWriter) Wait(timeout time.Duration) {
	w.mu.Lock()
	done := w.done
	w.mu.Unlock()
	if done == nil {
		return
	}
	select {
	case <-done:
	case <-time.After(timeout):
	}
}

// MemberOutput returns the output streams for a server process. Writing to them never blocks or
// kills the process, even if the output is stalled or closed. flush waits up to a second per stream
// for the last lines.
func MemberOutput() (stdout, stderr io.Writer, flush func()) {
	ignoreOutputSignals()
	out, errs := NewLogWriter(os.Stdout), NewLogWriter(crashSafeStderr())
	log.SetOutput(errs) // for packages that use the standard logger
	return out, errs, func() {
		out.Wait(time.Second)
		errs.Wait(time.Second)
	}
}

// HandlerFunc creates the handler of a log format.
type HandlerFunc func(io.Writer, *slog.HandlerOptions) slog.Handler

// LogFormats contains the values of --log-format.
var LogFormats = map[string]HandlerFunc{
	"text": func(w io.Writer, o *slog.HandlerOptions) slog.Handler { return slog.NewTextHandler(w, o) },
	"json": func(w io.Writer, o *slog.HandlerOptions) slog.Handler { return slog.NewJSONHandler(w, o) },
}

// NewMemberLogger returns a logger that writes to all outputs. If an output is a [LogWriter], its
// warnings about dropped log lines also use the given format.
func NewMemberLogger(format HandlerFunc, opts *slog.HandlerOptions, outputs ...io.Writer) *slog.Logger {
	for _, out := range outputs {
		if w, ok := out.(*LogWriter); ok {
			w.mu.Lock()
			w.report = func(out io.Writer) slog.Handler { return format(out, opts) }
			w.mu.Unlock()
		}
	}
	return slog.New(format(io.MultiWriter(outputs...), opts))
}

// NewLogger returns a logger that writes to standard error. The parameter level is the value of
// --log-level, and name is the value of --log-format.
func NewLogger(stderr io.Writer, level, name string) (*slog.Logger, *slog.LevelVar, error) {
	l := new(slog.LevelVar)
	if err := l.UnmarshalText([]byte(level)); err != nil {
		return nil, nil, usererr.Usagef("invalid value %q for --log-level: must be debug, info, warn or error", level)
	}
	format, ok := LogFormats[name]
	if !ok {
		return nil, nil, usererr.Usagef("invalid value %q for --log-format: must be text or json", name)
	}
	return NewMemberLogger(format, &slog.HandlerOptions{Level: l}, stderr), l, nil
}
