package config

import (
	"fmt"
	"io"
	"strings"

	"github.com/concord-kv/concord/internal/cli/output"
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

// someOf returns the first texts of a list in one line, and the number of the others.
func someOf(all []string) string {
	const most = 10
	text := output.OneLine(strings.Join(all[:min(len(all), most)], ", "))
	if len(all) > most {
		text += fmt.Sprintf(", and %d more", len(all)-most)
	}
	return text
}
