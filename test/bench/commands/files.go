//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// value is the value of all keys.
var value = strings.Repeat("v", 256)

// measureApply measures 'concord apply' for a directory whose files are all new keys.
func (m *member) measureApply(context.Context) error {
	dir := filepath.Join(m.dir, "files")
	for i := range m.files {
		path := filepath.Join(dir, fmt.Sprint(i/100), fmt.Sprint(i))
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(value), 0o600)); err != nil {
			return err
		}
	}
	return report(fmt.Sprintf("concord apply of %d files", m.files), m.rounds, func(round int) (time.Duration, error) {
		return m.timeCommand("apply", "-f", dir, "--prefix", fmt.Sprint(round, "/"), "--yes")
	})
}

// levelNames is the number of different top-level prefixes of the test keys. The top-level prefix
// is the part of a key before the first "/".
const levelNames = 100

func keyName(i int) string { return fmt.Sprintf("%03d/%08d", i%levelNames, i) }

// writeLines writes a file with n keys for 'concord load', and returns its path.
func (m *member) writeLines(n int) (string, error) {
	var lines bytes.Buffer
	for i := range n {
		fmt.Fprintf(&lines, "{\"key\":%q,\"value\":%q}\n", keyName(i), value)
	}
	path := filepath.Join(m.dir, "keys.jsonl")
	return path, os.WriteFile(path, lines.Bytes(), 0o600)
}

// writers is the number of concurrent clients that write keys in measureLoad. Their speed is
// compared with the speed of 'concord load'.
const writers = 100

// measureLoad compares two ways to write the same number of keys: with 'concord load', and with
// many concurrent clients. It alternates between them.
func (m *member) measureLoad(ctx context.Context) error {
	n := m.keys / 10
	path, err := m.writeLines(n)
	if err != nil {
		return err
	}
	for round := range m.rounds {
		load, err := m.timeCommand("load", path, "--prefix", fmt.Sprint("load", round, "/"))
		if err != nil {
			return err
		}
		puts, err := m.timePuts(ctx, fmt.Sprint("put", round, "/"), n)
		if err != nil {
			return err
		}
		fmt.Printf("%d keys: concord load %.0f keys/s, %d clients %.0f keys/s, ratio %.2f\n",
			n, float64(n)/load.Seconds(), writers, float64(n)/puts.Seconds(), puts.Seconds()/load.Seconds())
	}
	return nil
}

// timePuts writes n keys with concurrent clients, each with its own connection.
func (m *member) timePuts(ctx context.Context, prefix string, n int) (time.Duration, error) {
	errs := make([]error, writers)
	var running sync.WaitGroup
	start := time.Now()
	for w := range writers {
		running.Go(func() {
			c, err := m.connect()
			errs[w] = err
			if err != nil {
				return
			}
			defer c.Close()
			for i := w; i < n && errs[w] == nil; i += writers {
				_, errs[w] = c.Put(ctx, prefix+keyName(i), value)
			}
		})
	}
	running.Wait()
	return time.Since(start), errors.Join(errs...)
}

// measureLevel measures the listing of top-level key prefixes, over HTTP and with 'concord ls'.
func (m *member) measureLevel(context.Context) error {
	path, err := m.writeLines(m.keys)
	if err == nil {
		_, err = m.timeCommand("load", path)
	}
	if err != nil {
		return err
	}
	what := fmt.Sprintf("one level with %d names among %d keys, ", levelNames, m.keys)
	err = report(what+"over HTTP", m.rounds, func(int) (time.Duration, error) {
		start := time.Now()
		resp, err := http.Get("http://" + m.addr + "/v1/keys?delimiter=/")
		if err != nil {
			return 0, err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err == nil && resp.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s: %s", resp.Status, body)
		}
		return time.Since(start), err
	})
	if err != nil {
		return err
	}
	return report(what+"concord ls --level", m.rounds, func(int) (time.Duration, error) { return m.timeCommand("ls", "--level") })
}
