package process

import (
	"bytes"
	"errors"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"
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
	w := NewLogWriter(out)
	for _, line := range []string{"first\n", "second\n", "third\n"} {
		_, _ = w.Write([]byte(line)) // it never fails
		w.Wait(time.Minute)
	}
	out.room = 1000
	_, _ = w.Write([]byte("fourth\n"))
	w.Wait(time.Minute)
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
	w := NewLogWriter(out)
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
	w.Wait(time.Minute)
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
