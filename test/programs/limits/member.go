package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// slowReaderTimeout is the value of --slow-reader-timeout: the time after which the member ends
// a watch that its client does not read.
const slowReaderTimeout = 5 * time.Second

// member is the process under test.
type member struct{ cluster.Member }

// startMember starts the process of a member and waits until the member serves clients.
func startMember(o options) (*member, error) {
	m := &member{cluster.Member{Program: o.Program, LogFile: filepath.Join(o.Dir, "log"), Args: []string{
		"serve", "--data-dir", filepath.Join(o.Dir, "data"), "--client-addr", "127.0.0.1:0", "--log-level", "info",
		"--memory-limit", o.memoryLimit, "--max-connections-per-address", "20000", "--slow-reader-timeout", slowReaderTimeout.String(),
	}}}
	if o.nofile > 0 {
		m.Args = append([]string{"-c", fmt.Sprintf(`ulimit -n %d && exec "$@"`, o.nofile), "sh", m.Program}, m.Args...)
		m.Program = "sh"
	}
	if err := m.Start(); err != nil {
		return nil, err
	}
	var err error
	if m.ClientAddr, err = m.WaitFor(regexp.MustCompile(` serves clients at ([^\s,]+)`)); err != nil {
		m.Kill()
	}
	return m, err
}

// measureResident measures the resident memory of the member until stop is called. stop returns the
// highest value in bytes.
func (m *member) measureResident() (stop func() int64) {
	end, result := make(chan struct{}), make(chan int64)
	go func() {
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		most := int64(0)
		for {
			if n, err := m.resident(); err == nil { // an error means that the member has ended, which the clients notice
				most = max(most, n)
			}
			select {
			case <-end:
				result <- most
				return
			case <-tick.C:
			}
		}
	}()
	return func() int64 {
		close(end)
		return <-result
	}
}

// usage contains the resources that the member's process uses.
type usage struct {
	resident            int64 // memory in bytes
	counted             int64 // memory in bytes that counts towards the limit
	sockets, goroutines int
}

func (u usage) String() string {
	return fmt.Sprintf("%d MiB resident memory (%d MiB counted), %d sockets, %d goroutines", u.resident>>20, u.counted>>20, u.sockets, u.goroutines)
}

// resident returns the resident memory of the member in bytes.
func (m *member) resident() (int64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.Cmd.Process.Pid))
	if err != nil {
		return 0, err
	}
	kib, err := numberAfter(string(status), "VmRSS:")
	return int64(kib) << 10, err
}

func (m *member) usage() (u usage, err error) {
	proc := fmt.Sprintf("/proc/%d", m.Cmd.Process.Pid)
	if u.resident, err = m.resident(); err != nil {
		return u, err
	}
	fds, fdErr := os.ReadDir(proc + "/fd")
	for _, fd := range fds {
		// Ignore errors: the process may have closed the descriptor.
		if target, err := os.Readlink(proc + "/fd/" + fd.Name()); err == nil && strings.HasPrefix(target, "socket:") {
			u.sockets++
		}
	}
	goroutines, metricErr := m.metric("go_goroutines")
	u.goroutines = goroutines
	counted, countedErr := m.metric("concord_memory_used_bytes")
	u.counted = int64(counted)
	return u, errors.Join(err, fdErr, metricErr, countedErr)
}

// numberAfter returns the number that follows a prefix in a text.
func numberAfter(text, prefix string) (int, error) {
	_, rest, _ := strings.Cut(text, prefix)
	words := strings.Fields(rest)
	if len(words) == 0 {
		return 0, fmt.Errorf("no number after %q", prefix)
	}
	n, err := strconv.ParseFloat(words[0], 64)
	return int(n), err
}

// reconnectTime is the time limit for retrying a failed request to /metrics.
const reconnectTime = 5 * time.Second

// metric returns the value of a metric of the member. The name includes the labels.
func (m *member) metric(name string) (int, error) {
	client := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + m.ClientAddr + "/metrics")
	// Retry the metrics request, because it comes from the same IP address as the misbehaving
	// clients. A member that is short of memory may close new connections from that address.
	for start := time.Now(); err != nil && time.Since(start) < reconnectTime; {
		time.Sleep(reconnectTime / 50)
		resp, err = client.Get("http://" + m.ClientAddr + "/metrics")
	}
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err
	}
	return numberAfter(string(body), "\n"+name+" ")
}
