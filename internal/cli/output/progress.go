package output

import (
	"fmt"
	"io"
	"time"
)

// Progress counts processed bytes or keys, and prints the count on a terminal once per second. It
// implements io.Writer: Write adds the number of bytes to the count.
type Progress struct {
	terminal    io.Writer // nil if stderr is not a terminal
	task, unit  string
	done, total int64 // total is 0 if it is unknown
	next        time.Time
	printed     bool
}

// NewProgress returns the display for a task. total is 0 if it is unknown.
func NewProgress(stderr io.Writer, task, unit string, total int64) *Progress {
	p := &Progress{task: task, unit: unit, total: total, next: time.Now().Add(time.Second)}
	if IsTerminal(stderr) {
		p.terminal = Unescaped(stderr)
	}
	return p
}

// Write counts len(b) units as done.
func (p *Progress) Write(b []byte) (int, error) {
	p.done += int64(len(b))
	if p.terminal == nil || time.Now().Before(p.next) {
		return len(b), nil
	}
	p.next, p.printed = time.Now().Add(time.Second), true
	count := fmt.Sprint(p.done)
	if p.total > 0 {
		count += fmt.Sprintf(" of %d", p.total)
	}
	fmt.Fprintf(p.terminal, "\r%s: %s %s", p.task, count, p.unit)
	return len(b), nil
}

// End prints a line break after the progress line, if any progress was shown.
func (p *Progress) End() {
	if p.printed {
		fmt.Fprintln(p.terminal)
	}
}
