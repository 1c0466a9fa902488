//go:build linux

package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"strings"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// streamChanges is the number of key changes that the benchmark sends to each event stream, after it has measured the memory of the
// idle streams.
const streamChanges = 20

// measureStreams measures how much the resident memory of the member grows with each event stream.
func (m *member) measureStreams(ctx context.Context) error {
	before, err := m.memory("VmRSS")
	if err != nil {
		return err
	}
	show := func(when string) error {
		peak, err := m.memory("VmHWM")
		fmt.Printf("%d event streams, %s: at most %.1f KiB of resident memory each\n", m.streams, when, float64(peak-before)/float64(m.streams))
		return err
	}
	streams := make([]*bufio.Reader, m.streams)
	for i := range streams {
		conn, err := net.Dial("tcp", m.addr)
		if err != nil {
			return err
		}
		defer conn.Close()
		if _, err := io.WriteString(conn, "GET /v1/watch?prefix=app/ HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
			return err
		}
		streams[i] = bufio.NewReaderSize(conn, 512)
		if err := skipTo(streams[i], "id: "); err != nil {
			return err
		}
	}
	if err := show("opened"); err != nil {
		return err
	}
	if err := cluster.Pause(ctx, m.duration); err != nil {
		return err
	}
	if err := show(fmt.Sprintf("idle for %v", m.duration)); err != nil {
		return err
	}
	for range streamChanges {
		if _, err := m.client.Put(ctx, "app/key", value); err != nil {
			return err
		}
		for _, s := range streams {
			if err := skipTo(s, `data: {"type"`); err != nil {
				return err
			}
		}
	}
	return show(fmt.Sprintf("after %d changes", streamChanges))
}

// skipTo reads lines until one starts with the prefix.
func skipTo(r *bufio.Reader, prefix string) error {
	for {
		if line, err := r.ReadString('\n'); err != nil || strings.HasPrefix(line, prefix) {
			return err
		}
	}
}

// The method memory returns the value of a field in the file /proc/PID/status of the member, in
// KiB.
func (m *member) memory(field string) (kib int64, err error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.process.Cmd.Process.Pid))
	if err == nil {
		_, rest, _ := strings.Cut(string(status), field+":")
		_, err = fmt.Sscan(rest, &kib)
	}
	return kib, err
}
