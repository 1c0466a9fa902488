package config

import (
	"fmt"
	"io"
)

// problemLog prints a problem of a command that keeps trying only once, until another one occurs or it is solved.
type problemLog struct {
	out  io.Writer
	last string
}

func (l *problemLog) printf(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); text != l.last {
		l.last = text
		fmt.Fprintln(l.out, text)
	}
}

func (l *problemLog) clear() { l.last = "" }
