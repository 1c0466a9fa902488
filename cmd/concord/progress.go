package main

import (
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/term"
)

// progress counts processed bytes or keys, and prints the count on a terminal once per second. It
// implements io.Writer: Write adds the number of bytes to the count.
type progress struct {
	terminal    io.Writer // nil if stderr is not a terminal
	task, unit  string
	done, total int64 // total is 0 if it is unknown
	next        time.Time
	printed     bool
}

func newProgress(stderr io.Writer, task, unit string, total int64) *progress {
	p := &progress{task: task, unit: unit, total: total, next: time.Now().Add(time.Second)}
	if isTerminal(stderr) {
		p.terminal = stderr
	}
	return p
}

func (p *progress) Write(b []byte) (int, error) {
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

func (p *progress) end() {
	if p.printed {
		fmt.Fprintln(p.terminal)
	}
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
