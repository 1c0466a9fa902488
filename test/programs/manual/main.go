//go:build linux

// Command manual runs the commands of one page of the manual, and compares their output with the
// page. Start it with .ci/manual, which isolates it from the machine. docs/contributing/manual.md
// describes the format.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

var (
	update  = flag.Bool("update", false, "write the actual output to the page")
	timeout = flag.Duration("timeout", 2*time.Minute, "time limit of each command")
)

func main() {
	flag.Parse()
	log.SetFlags(0)
	if flag.NArg() != 1 || os.Getenv("MANUAL_HOME") == "" {
		log.Fatal("usage: .ci/manual [--update] [PAGE...]")
	}
	if err := runPage(flag.Arg(0)); err != nil {
		log.Fatal(err)
	}
}

// reader follows a page.
type reader struct {
	terminals map[string]*terminal // by machine
	others    []*terminal          // with the commands that keep running
	starting  []*terminal          // with servers that may not be ready
	secrets   map[string]string    // the last printed secret with each prefix
}

func runPage(path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	lines := strings.Split(string(data), "\n")
	steps, err := parse(lines)
	if err != nil {
		return err
	}
	r := &reader{terminals: map[string]*terminal{}, secrets: map[string]string{}}
	var updated []string
	var failures []error
	copied := 0
	for _, s := range steps {
		shown := lines[s.start:s.end]
		got, err := r.run(s, shown)
		place := fmt.Sprintf("%s:%d: %s\n%s", path, s.line, s.command, strings.Join(got, "\n"))
		if err != nil {
			failures = append(failures, fmt.Errorf("%s\n--- %w", place, err))
			break
		}
		if s.compare && replaces(shown) {
			updated, copied = slices.Concat(updated, lines[copied:s.start], got), s.end
		} else if s.compare && !matches(shown, got) {
			failures = append(failures, fmt.Errorf("%s\n--- the page shows:\n%s", place, strings.Join(shown, "\n")))
		}
	}
	if *update {
		failures = append(failures, os.WriteFile(path, []byte(strings.Join(append(updated, lines[copied:]...), "\n")), 0o644))
	}
	return errors.Join(append(failures, r.awaitServers())...)
}

// replaces reports whether an example output in the manual should be overwritten with the command's
// actual output. This requires the flag -update. An example that omits lines with "..." is never
// overwritten.
func replaces(shown []string) bool { return *update && !slices.Contains(shown, omission) }

func display(output string) []string { return displayed(output, os.Getenv("MANUAL_HOME")) }

func (r *reader) run(s step, shown []string) ([]string, error) {
	// Wait until the running servers are ready, unless this command starts another server. They may
	// need that server for a quorum.
	if !server.MatchString(s.command) {
		if err := r.awaitServers(); err != nil {
			return nil, err
		}
	}
	switch {
	case s.keepsRunning():
		return r.runInNewTerminal(s, shown)
	case s.command != "" && s.command != "Ctrl-C":
		return r.runToEnd(s, shown)
	case len(r.others) == 0:
		return nil, errors.New("no command is running")
	case s.command == "":
		return awaitOutput(r.others[len(r.others)-1], shown)
	}
	last := r.others[len(r.others)-1]
	r.others = r.others[:len(r.others)-1]
	return nil, last.interrupt()
}

func (r *reader) runInNewTerminal(s step, shown []string) ([]string, error) {
	t, err := openTerminal(s.machine)
	if err == nil {
		err = t.start(s.command)
	}
	if err != nil {
		return nil, err
	}
	r.others = append(r.others, t)
	if len(shown) > 0 {
		return awaitOutput(t, shown)
	}
	if server.MatchString(s.command) {
		r.starting = append(r.starting, t)
	}
	return nil, nil
}

func awaitOutput(t *terminal, shown []string) ([]string, error) {
	output, code := t.await(func(output string) bool { return matches(shown, display(output)) || replaces(shown) && output != "" })
	if replaces(shown) {
		time.Sleep(3 * time.Second) // wait for more output, because there is no expected text that marks its end
		output, code = t.result()
	}
	t.clear()
	if code != running {
		return display(output), fmt.Errorf("the command has ended with the exit code %d", code)
	}
	return display(output), nil
}

var ready = regexp.MustCompile(`serves clients at|The cluster is ready`)

func (r *reader) awaitServers() error {
	starting := r.starting
	r.starting = nil
	for _, t := range starting {
		if output, code := t.await(ready.MatchString); code != running || !ready.MatchString(output) {
			return fmt.Errorf("a server is not ready:\n%s", output)
		}
	}
	return nil
}

func (r *reader) runToEnd(s step, shown []string) (got []string, err error) {
	t := r.terminals[s.machine]
	if t == nil {
		if t, err = openTerminal(s.machine); err != nil {
			return nil, err
		}
		r.terminals[s.machine] = t
	}
	eventually(func() bool {
		got, err = r.runOnce(t, s)
		return !s.repeat || err == nil && (!s.compare || replaces(shown) || matches(shown, got))
	})
	return got, err
}

func (r *reader) runOnce(t *terminal, s step) ([]string, error) {
	// Like a reader of the manual, replace the placeholder by the join token or login code that an
	// earlier command has printed.
	command := strings.ReplaceAll(s.command, "join TOKEN", "join "+r.secrets["sk_concord_join_"])
	if command == "concord login" {
		command += " <<<" + r.secrets["sk_concord_login_"]
	}
	if err := t.start(command); err != nil {
		return nil, err
	}
	output, code := t.await(nil)
	for _, m := range secret.FindAllStringSubmatch(output, -1) {
		r.secrets[m[1]] = m[0]
	}
	switch code {
	case s.wantCode():
		return display(output), nil
	case running:
		return display(output), fmt.Errorf("the command has not ended after %v", *timeout)
	}
	return display(output), fmt.Errorf("exit code %d, want %d", code, s.wantCode())
}

// eventually calls done until it returns true or the time limit has passed.
func eventually(done func() bool) {
	end := time.Now().Add(*timeout)
	for pause := 10 * time.Millisecond; !done() && time.Now().Before(end); pause = min(pause*5/4, time.Second) {
		time.Sleep(pause)
	}
}
