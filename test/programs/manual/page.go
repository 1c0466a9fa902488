//go:build linux

package main

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// step is one command shown in a page of the manual, with its output.
type step struct {
	line    int    // of the command, counted from 1
	machine string // "" for the machine of the reader
	// command is the shell command to run. It is empty if this step only shows more output from the
	// most recent command that is still running.
	command string
	repeat  bool // until it succeeds

	compare    bool // the page shows the output in lines[start:end]
	start, end int
}

var (
	prompt    = regexp.MustCompile(`^(n\d)?\$ (.*)`)
	directive = regexp.MustCompile(`^<!-- (test|wait): (?:(n\d)\$ )?(.*) -->$`)
	exitCode  = regexp.MustCompile(`# exit code (\d+)$`)
	// query matches read-only commands whose output may show a preceding change only after a delay.
	// The test repeats such commands.
	query  = regexp.MustCompile(`^(sudo )?(dig |cat [^>]*$|curl .*readyz|concord (cluster (status|members)|(service|lock|backup) ls))`)
	server = regexp.MustCompile(`concord (serve|dev)\b[^&]*$`)
)

func (s step) keepsRunning() bool {
	return strings.HasSuffix(s.command, "# keeps running") || server.MatchString(s.command) && s.wantCode() == 0
}

func (s step) wantCode() (code int) {
	if m := exitCode.FindStringSubmatch(s.command); m != nil {
		code, _ = strconv.Atoi(m[1]) // the pattern matches only digits
	}
	return code
}

func parse(lines []string) (steps []step, err error) {
	for i := 0; i < len(lines); i++ {
		if m := directive.FindStringSubmatch(lines[i]); m != nil {
			steps = append(steps, step{line: i + 1, machine: m[2], command: m[3], repeat: m[1] == "wait"})
		}
		language, isBlock := strings.CutPrefix(lines[i], "```")
		if !isBlock {
			continue
		}
		length := slices.Index(lines[i+1:], "```")
		if length < 0 {
			return nil, fmt.Errorf("line %d: the block has no end", i+1)
		}
		if language == "console" || language == "sh" {
			steps = append(steps, parseBlock(lines[:i+1+length], i+1, language == "console")...)
		}
		i += length + 1
	}
	return steps, nil
}

// parseBlock returns the shell commands in a code block of the manual. The block starts at
// lines[i].
func parseBlock(lines []string, i int, withOutput bool) (steps []step) {
	for i < len(lines) {
		s := step{line: i + 1, compare: withOutput}
		if m := prompt.FindStringSubmatch(lines[i]); m != nil {
			s.machine, s.command = m[1], m[2]
			i++
		} else if !withOutput {
			// In a code block that shows no output, commands need no shell prompt.
			s.command = lines[i]
			i++
		}
		for ; i < len(lines) && incomplete(s.command); i++ {
			s.command += "\n" + lines[i]
		}
		s.start = i
		for withOutput && i < len(lines) && !prompt.MatchString(lines[i]) {
			i++
		}
		s.end, s.repeat = i, query.MatchString(s.command)
		if withOutput || s.command != "" {
			steps = append(steps, s)
		}
	}
	return steps
}

func incomplete(command string) bool {
	return strings.HasSuffix(command, `\`) || strings.Contains(command, "<<'EOF'") && !strings.HasSuffix(command, "\nEOF")
}
