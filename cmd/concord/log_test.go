package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// TestMemberWithoutLogReader runs a member whose log reader has stopped reading, or has exited. The
// member must serve requests and end after SIGTERM.
func TestMemberWithoutLogReader(t *testing.T) {
	t.Parallel()
	for _, exited := range []bool{false, true} {
		t.Run(fmt.Sprintf("exited=%v", exited), func(t *testing.T) {
			t.Parallel()
			r, w, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = errors.Join(r.Close(), w.Close()) }()
			if exited {
				_ = r.Close()
			} else {
				fillPipe(t, w)
			}
			checkMember(t, w)
		})
	}
}

func fillPipe(t *testing.T, w *os.File) {
	t.Helper()
	for written := 0; written == 0; { // on a busy machine, the deadline can pass before the write starts
		_ = w.SetWriteDeadline(time.Now().Add(10 * time.Millisecond))
		var err error
		if written, err = w.Write(make([]byte, 1<<20)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("fill the pipe: %v", err)
		}
	}
}

// checkMember starts a member with the given output, writes a key, and terminates the member.
func checkMember(t *testing.T, output *os.File) {
	addr, release, err := loopback.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	cmd := exec.Command("concord", "--log-level", "debug", "serve", "--data-dir", t.TempDir(), "--client-addr", addr)
	cmd.Stdout, cmd.Stderr = output, output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	defer func() { _ = cmd.Process.Kill() }()
	c, err := client.New(client.Config{Endpoints: []string{addr}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	err = cluster.Retry(t.Context(), time.Minute, func(ctx context.Context) error {
		_, err := kv.Put(ctx, c, "key", "value")
		return err
	})
	if err != nil {
		t.Fatalf("write a key: %v", err)
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-ended:
		if err != nil {
			t.Errorf("the member ended with %v, want exit code 0", err)
		}
	case <-time.After(time.Minute):
		t.Error("the member did not end within a minute after SIGTERM")
	}
}
