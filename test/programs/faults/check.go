//go:build unix

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// errViolation is wrapped by the error for a history that is not linearizable.
var errViolation = errors.New("violation")

// historyChecks checks the recorded client operations of each finished test round. The checks run
// in the background.
type historyChecks struct {
	dir         string                  // for histories with a violation
	onViolation context.CancelCauseFunc // nil: continue after a violation

	group sync.WaitGroup
	mu    sync.Mutex // guards errs and the standard output
	errs  []error
}

func (h *historyChecks) printf(format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	fmt.Printf(format, args...)
}

// start checks the history of a round in the background, and prints the result.
func (h *historyChecks) start(l *load) {
	h.group.Go(func() {
		start := time.Now()
		err := l.check()
		took := time.Since(start).Round(time.Millisecond)
		if err == nil {
			h.printf("     round %d: the history of %d operations is linearizable (check took %v)\n", l.round, l.history.Len(), took)
			return
		}
		file := filepath.Join(h.dir, fmt.Sprintf("round%d.history", l.round))
		err = fmt.Errorf("round %d: %w: %w (the history is in %s)", l.round, errViolation, errors.Join(err, l.save(file)), file)
		h.printf("     %v\n", err)
		h.mu.Lock()
		h.errs = append(h.errs, err)
		h.mu.Unlock()
		if h.onViolation != nil {
			h.onViolation(err)
		}
	})
}

// wait waits for all checks, and returns the errors of all histories that are not
// linearizable.
func (h *historyChecks) wait() error {
	h.group.Wait()
	return errors.Join(h.errs...)
}

// save writes the history to a text file with one operation per line.
func (l *load) save(file string) error {
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	for _, o := range l.history.Operations() {
		fmt.Fprintln(w, o)
	}
	return errors.Join(w.Flush(), f.Close())
}
