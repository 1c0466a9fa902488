package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/cluster"
	"github.com/concord-kv/concord/test/loopback"
)

// failingWriter is a file on a disk that can be full.
type failingWriter struct {
	bytes.Buffer
	room int // free space in bytes
}

func (w *failingWriter) Write(b []byte) (int, error) {
	n := min(len(b), w.room)
	w.room -= n
	w.Buffer.Write(b[:n])
	if n < len(b) {
		return n, errors.New("no space left on device")
	}
	return n, nil
}

// TestLogWriterReportsLostLines fills a disk in the middle of a line, and then frees space.
func TestLogWriterReportsLostLines(t *testing.T) {
	t.Parallel()
	out := &failingWriter{room: 11}
	w := newLogWriter(out)
	for _, line := range []string{"first\n", "second\n", "third\n"} {
		_, _ = w.Write([]byte(line)) // it never fails
		w.wait(time.Minute)
	}
	out.room = 1000
	_, _ = w.Write([]byte("fourth\n"))
	w.wait(time.Minute)
	got := out.String()
	if want := "first\nsecon\nfourth\ntime="; !strings.HasPrefix(got, want) {
		t.Errorf("output %q, want it to start with %q", got, want)
	}
	if want := "lines=2\n"; !strings.HasSuffix(got, want) {
		t.Errorf("output %q, want it to end with %q", got, want)
	}
}

// TestLogWriterDoesNotBlock writes more than the buffer while the reader of a pipe has stopped.
func TestLogWriterDoesNotBlock(t *testing.T) {
	t.Parallel()
	r, out := io.Pipe()
	w := newLogWriter(out)
	line := []byte(strings.Repeat("x", 1023) + "\n")
	const lines = 3 * logBuffer / 1024
	for range lines {
		_, _ = w.Write(line)
	}
	read := make(chan string)
	go func() {
		b, _ := io.ReadAll(r) // a pipe in memory returns no other error than io.EOF
		read <- string(b)
	}()
	w.wait(time.Minute)
	if err := out.Close(); err != nil {
		t.Fatal(err)
	}
	got := <-read
	written := strings.Count(got, string(line))
	if written < logBuffer/1024 || written > 2*logBuffer/1024 {
		t.Errorf("%d lines were written, want %d to %d", written, logBuffer/1024, 2*logBuffer/1024)
	}
	reported := 0 // the number of warnings depends on the start time of the background goroutine
	for text := range strings.Lines(got) {
		if _, count, isWarning := strings.Cut(text, " lines="); isWarning {
			n, err := strconv.Atoi(strings.TrimSpace(count))
			if err != nil {
				t.Fatal(err)
			}
			reported += n
		}
	}
	if reported != lines-written {
		t.Errorf("the warnings report %d lost lines, want %d", reported, lines-written)
	}
}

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
