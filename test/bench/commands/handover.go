//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// cleanExits is the number of measurements in which the lock holder exits normally.
const cleanExits = 50

// measureHandOver measures the time from the exit of a lock holder until the next waiting 'concord
// lock' starts its child process.
func (m *member) measureHandOver(ctx context.Context) error {
	err := report("hand-over after the program of the holder has ended", cleanExits, func(int) (time.Duration, error) {
		return m.handOver(ctx, func(h *holder) error { return h.input.Close() })
	})
	if err != nil {
		return err
	}
	// The worst case is that the lock holder is killed immediately after it has renewed its lease.
	// The next process must then wait for the whole TTL.
	return report(fmt.Sprintf("hand-over after kill -9 at the time of a renewal, TTL %v", m.ttl), m.rounds, func(int) (time.Duration, error) {
		return m.handOver(ctx, func(h *holder) error {
			locks, err := coord.List(ctx, m.client, lockName)
			if err != nil {
				return err
			}
			if err := h.cmd.Process.Kill(); err != nil {
				return err
			}
			_, err = m.client.KeepAlive(ctx, locks[0].Lease)
			return err
		})
	})
}

const lockName = "handover"

// holder is a 'concord lock' process that runs the program cat while it holds the lock. When cat
// prints a line, the lock has been acquired. When the standard input is closed, the process exits.
type holder struct {
	cmd    *exec.Cmd
	input  io.WriteCloser
	output *bufio.Reader
}

// startHolder starts a 'concord lock' process that competes for the lock. The caller must call the method stop of the result.
func (m *member) startHolder() (*holder, error) {
	h := &holder{cmd: m.command("lock", lockName, "--ttl", m.ttl.String(), "--", "cat")}
	h.cmd.Stderr = os.Stderr
	input, inErr := h.cmd.StdinPipe()
	output, outErr := h.cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, err
	}
	h.input, h.output = input, bufio.NewReader(output)
	if _, err := io.WriteString(input, "\n"); err != nil {
		return nil, err
	}
	return h, h.cmd.Start()
}

// awaitProgram waits until 'concord lock' has acquired the lock and started its child process.
func (h *holder) awaitProgram() error {
	_, err := h.output.ReadString('\n')
	return err
}

func (h *holder) stop() {
	_ = h.input.Close() // it can be closed already
	_ = h.cmd.Wait()    // the holder may have been killed
}

// handOver starts two 'concord lock' processes for the same lock. It calls the given function to stop the process that holds the
// lock. It returns the time until the second process has acquired the lock and started its child process.
func (m *member) handOver(ctx context.Context, end func(*holder) error) (time.Duration, error) {
	first, err := m.startHolder()
	if err != nil {
		return 0, err
	}
	defer first.stop()
	if err := first.awaitProgram(); err != nil {
		return 0, err
	}
	second, err := m.startHolder()
	if err != nil {
		return 0, err
	}
	defer second.stop()
	defer first.input.Close() // the second process can end only after the first one
	err = cluster.Retry(ctx, time.Minute, func(ctx context.Context) error {
		locks, err := coord.List(ctx, m.client, lockName)
		if err == nil && len(locks) != 2 {
			err = errors.New("the second process does not wait for the lock")
		}
		return err
	})
	if err = errors.Join(err, cluster.Pause(ctx, 50*time.Millisecond)); err != nil { // the second process starts its watch
		return 0, err
	}
	start := time.Now()
	if err := end(first); err != nil {
		return 0, err
	}
	err = second.awaitProgram()
	return time.Since(start), err
}
