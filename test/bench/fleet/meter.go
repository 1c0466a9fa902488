package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// Names of counters. Both stores have the metrics of etcd, and only Concord has requests over HTTP.
const (
	cpuSeconds    = "process_cpu_seconds_total"
	grpcRequests  = "grpc_server_msg_received_total"
	httpRequests  = "concord_http_requests_total"
	peerBytes     = "etcd_network_peer_sent_bytes_total"
	expiredLeases = "etcd_debugging_server_lease_expired_total"

	// These are fields of /proc/PID/io.
	diskBytes     = "write_bytes"
	receivedBytes = "rchar"
	sentBytes     = "wchar"

	loopbackBytes = "loopback"
)

// counters contains values that only increase. A key is a name, followed by any labels in braces.
type counters map[string]float64

// sum adds the counters with the given name.
func (c counters) sum(name string) (total float64) {
	for key, value := range c {
		if key == name || strings.HasPrefix(key, name+"{") {
			total += value
		}
	}
	return total
}

// addChange adds the increase from before to after.
func (c counters) addChange(before, after counters) {
	for key, value := range after {
		c[key] += value - before[key]
	}
}

// parse adds the lines of /metrics or /proc/PID/io.
func (c counters) parse(text string) {
	for line := range strings.Lines(text) {
		space := strings.LastIndexByte(line, ' ')
		if space < 0 || line[0] == '#' {
			continue
		}
		if value, err := strconv.ParseFloat(strings.TrimSpace(line[space:]), 64); err == nil {
			c[strings.TrimSuffix(line[:space], ":")] += value
		}
	}
}

// usage contains the increase of the counters in one phase.
type usage struct {
	seconds float64
	members map[*cluster.Member]counters
	clients counters
}

// ofMembers adds a counter of all members.
func (u usage) ofMembers(name string) (total float64) {
	for _, c := range u.members {
		total += c.sum(name)
	}
	return total
}

// meter measures the usage of a phase. It continues the counters of a member across restarts, but
// misses the work of a member between SIGTERM and its exit.
type meter struct {
	members *members
	workers []*workerProcess
	last    map[*cluster.Member]counters // of the current process
	expired map[*cluster.Member]float64  // leases since takeExpiredLeases, also between phases

	// Of the current phase.
	began         time.Time
	clientsBefore counters
	used          map[*cluster.Member]counters
}

func newMeter(c *members) *meter {
	t := &meter{members: c, last: map[*cluster.Member]counters{}, expired: map[*cluster.Member]float64{}}
	t.resetUsed()
	return t
}

func (t *meter) resetUsed() {
	t.used = map[*cluster.Member]counters{}
	for _, m := range t.members.Members {
		t.used[m] = counters{}
	}
}

func (t *meter) begin(ctx context.Context) (err error) {
	if err := t.read(ctx, t.members.running()...); err != nil {
		return err
	}
	for _, m := range t.members.running() {
		if err := m.ResetPeakMemory(); err != nil {
			return err
		}
	}
	t.resetUsed()
	t.began = time.Now()
	t.clientsBefore, err = t.clientCounters()
	return err
}

func (t *meter) end(ctx context.Context) (usage, error) {
	u := usage{seconds: time.Since(t.began).Seconds(), members: map[*cluster.Member]counters{}, clients: counters{}}
	clients, err := t.clientCounters()
	if err := errors.Join(err, t.read(ctx, t.members.running()...)); err != nil {
		return usage{}, err
	}
	u.clients.addChange(t.clientsBefore, clients)
	for m, used := range t.used {
		u.members[m] = maps.Clone(used)
	}
	return u, nil
}

// beforeStop reads the last counters of a process. Those of the next process start at 0.
func (t *meter) beforeStop(ctx context.Context, m *cluster.Member) error {
	err := t.read(ctx, m)
	delete(t.last, m)
	return err
}

func (t *meter) read(ctx context.Context, members ...*cluster.Member) error {
	for _, m := range members {
		metrics, metricsErr := t.members.page(ctx, m, "/metrics")
		io, ioErr := os.ReadFile(fmt.Sprintf("/proc/%d/io", m.Cmd.Process.Pid))
		if err := errors.Join(metricsErr, ioErr); err != nil {
			return err
		}
		now := counters{}
		now.parse(metrics)
		now.parse(string(io))
		if _, ok := now[expiredLeases]; !ok {
			return fmt.Errorf("%s lacks the metric %s", m.Name, expiredLeases)
		}
		t.used[m].addChange(t.last[m], now)
		t.expired[m] += now[expiredLeases] - t.last[m][expiredLeases]
		t.last[m] = now
	}
	return nil
}

// takeExpiredLeases returns the most leases that one member has seen expire since the last call.
func (t *meter) takeExpiredLeases() (most float64) {
	for _, expired := range t.expired {
		most = max(most, expired)
	}
	clear(t.expired)
	return most
}

// clientCounters returns the counters of this process and its workers, and the bytes of the
// loopback interface.
func (t *meter) clientCounters() (counters, error) {
	c := counters{}
	// /proc/self/io would include the members that have ended, because they are child processes.
	threads, err := filepath.Glob("/proc/self/task/*/io")
	if err != nil {
		return nil, err
	}
	for _, file := range threads {
		io, err := os.ReadFile(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		c.parse(string(io))
	}
	var own syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &own); err != nil {
		return nil, err
	}
	c[cpuSeconds] = time.Duration(own.Utime.Nano() + own.Stime.Nano()).Seconds()
	for _, worker := range t.workers {
		if err := c.addProcess(worker.cmd.Process.Pid); err != nil {
			return nil, err
		}
	}
	interfaces, err := os.ReadFile("/proc/net/dev")
	if err != nil {
		return nil, err
	}
	c[loopbackBytes], err = numberAfter(string(interfaces), " lo:")
	return c, err
}

// addProcess adds the traffic and the CPU time of a process; see proc_pid_stat(5).
func (c counters) addProcess(pid int) error {
	io, ioErr := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	stat, statErr := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err := errors.Join(ioErr, statErr); err != nil {
		return err
	}
	c.parse(string(io))
	const userTime, systemTime, ticksPerSecond = 13, 14, 100
	fields := strings.Fields(string(stat))
	for _, field := range []int{userTime, systemTime} {
		ticks, err := strconv.ParseFloat(fields[field], 64)
		if err != nil {
			return err
		}
		c[cpuSeconds] += ticks / ticksPerSecond
	}
	return nil
}

// numberAfter returns the number that follows the first occurrence of label in text.
func numberAfter(text, label string) (number float64, err error) {
	_, rest, _ := strings.Cut(text, label)
	if _, err := fmt.Sscan(rest, &number); err != nil {
		return 0, fmt.Errorf("read the number after %q: %w", label, err)
	}
	return number, nil
}
