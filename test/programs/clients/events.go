//go:build unix

package main

import (
	"fmt"
	"strconv"
	"strings"
)

type event struct{ client, kind, value string }

// events contains the output lines of all clients, in the order in which they were written.
type events []event

func parseEvents(text string) (all events) {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) == 3 && strings.HasSuffix(line, "\n") {
			all = append(all, event{f[0], f[1], f[2]})
		}
	}
	return all
}

// values returns the values of one kind of event. An empty client selects all clients.
func (all events) values(client, kind string) (values []string) {
	for _, e := range all {
		if e.kind == kind && (client == "" || e.client == client) {
			values = append(values, e.value)
		}
	}
	return values
}

func (all events) atLeast(n int, kind string) error {
	for _, name := range names {
		if got := len(all.values(name, kind)); got < n {
			return fmt.Errorf("%s has printed %q %d times instead of at least %d", name, kind, got, n)
		}
	}
	return nil
}

// checkCounter checks that each increment was acknowledged once, and that each watcher has received
// it once and in order.
func (all events) checkCounter(final string) error {
	counted := len(all.values("", "counted"))
	if strconv.Itoa(counted) != final {
		return fmt.Errorf("the counter is %s after %d increments", final, counted)
	}
	for _, name := range names {
		for i, value := range all.values(name, "saw") {
			if value != strconv.Itoa(i+1) {
				return fmt.Errorf("change %d of the watch of %s has the value %s", i+1, name, value)
			}
		}
	}
	return all.atLeast(counted, "saw")
}

// checkLock checks that no two clients have held the lock at once. It uses the "holds" lines, which
// a client prints each time it has verified its lock.
func (all events) checkLock() error {
	newest, holder, late := 0, "", map[event]bool{}
	for _, e := range all {
		token, _ := strconv.Atoi(e.value)
		switch {
		case e.kind != "holds":
		case token > newest:
			newest, holder = token, e.client
		case late[e] || token == newest && e.client != holder:
			return fmt.Errorf("%s with the token %d and %s with the token %d have held the lock together", e.client, token, holder, newest)
		case token < newest:
			// Allow a former lock holder to report once more that it holds the lock. It may have
			// been suspended between verifying its lock and printing the report.
			late[e] = true
		}
	}
	return nil
}

func (all events) checkJobs() error {
	ran := map[string]bool{}
	for _, job := range all.values("", "ran") {
		ran[job] = true
	}
	for _, job := range all.values("", "added") {
		if !ran[job] {
			return fmt.Errorf("the job %s has not run", job)
		}
	}
	return nil
}
