// Command restart kills a member with SIGKILL and starts it again. It measures the time until the
// member serves requests, and the member's memory usage. It does this for three states of the data
// directory: empty, with a million keys in a new snapshot, and after half of these keys were
// overwritten.
//
//	go run ./restart -binary ../concord
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

var (
	binary = flag.String("binary", "concord", "path of the concord program")
	keys   = flag.Int("keys", 1_000_000, "keys")
	value  = flag.Int("value", 256, "bytes per value")
	rounds = flag.Int("rounds", 5, "number of restarts per state of the data directory")
	dir    = flag.String("dir", "", "data directory; if empty, a temporary directory")
)

func main() {
	flag.Parse()
	if *dir == "" {
		d, err := os.MkdirTemp("", "concord-restart-")
		if err != nil {
			log.Fatal(err)
		}
		defer os.RemoveAll(d)
		*dir = d
	}
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	addr, release, err := loopback.Reserve()
	if err != nil {
		return err
	}
	defer release()
	var fresh []time.Duration
	for i := range *rounds {
		m := &member{dir: filepath.Join(*dir, fmt.Sprint("empty", i)), addr: addr}
		took, err := m.firstPut(ctx)
		if err != nil {
			return err
		}
		m.process.Kill()
		fresh = append(fresh, took)
	}
	report("first put, empty directory", fresh)

	m := &member{dir: filepath.Join(*dir, "full"), addr: addr}
	if _, err := m.firstPut(ctx); err != nil {
		return err
	}
	defer func() { m.process.Kill() }()
	start := time.Now()
	if err := m.load(ctx, 0, *keys); err != nil {
		return err
	}
	fmt.Printf("%d keys of %d B loaded in %v; resident memory %d MiB, disk %d MiB\n", *keys, *value, time.Since(start).Round(time.Millisecond), m.resident(), m.disk())
	if err := m.snapshot(ctx); err != nil {
		return err
	}
	if err := m.restarts(ctx, "first put after kill -9, new snapshot"); err != nil {
		return err
	}
	// Overwrite half of the keys, so that a restart must replay these writes from the Raft log.
	if err := m.load(ctx, 0, *keys/2); err != nil {
		return err
	}
	return m.restarts(ctx, "first put after kill -9, half of the data written after the snapshot")
}

// restarts kills and restarts the member several times and prints the results.
func (m *member) restarts(ctx context.Context, what string) error {
	var took []time.Duration
	for range *rounds {
		m.process.Kill()
		d, err := m.firstPut(ctx)
		if err != nil {
			return err
		}
		took = append(took, d)
	}
	report(what, took)
	fmt.Printf("resident memory %d MiB, disk %d MiB\n", m.resident(), m.disk())
	return nil
}

func report(what string, all []time.Duration) {
	slices.Sort(all)
	fmt.Printf("%-60s median %v, worst %v of %d\n", what, all[len(all)/2].Round(time.Millisecond), all[len(all)-1].Round(time.Millisecond), len(all))
}

// member is one server process.
type member struct {
	dir, addr string
	process   *cluster.Process
}

// firstPut starts the process, waits until a put succeeds, and returns the time since the start.
func (m *member) firstPut(ctx context.Context) (_ time.Duration, err error) {
	start := time.Now()
	cmd := exec.Command(*binary, "serve", "--data-dir", m.dir, "--client-addr", m.addr, "--log-level", "warn")
	cmd.Stderr = os.Stderr
	if m.process, err = cluster.Start(cmd, ""); err != nil {
		return 0, err
	}
	for { // cluster.Retry pauses too long for this measurement
		conn, err := net.Dial("tcp", m.addr)
		if err == nil {
			conn.Close()
			break
		}
		if time.Since(start) > time.Minute {
			return 0, fmt.Errorf("no server listens on %s: %w", m.addr, err)
		}
		time.Sleep(time.Millisecond)
	}
	c, err := client.New(client.Config{Endpoints: []string{m.addr}, Timeout: time.Minute})
	if err != nil {
		return 0, err
	}
	defer c.Close()
	if _, err := kv.Put(ctx, c, "first", "put"); err != nil {
		return 0, err
	}
	return time.Since(start), nil
}

// load writes the keys with numbers in [from, to), with many concurrent writers.
func (m *member) load(ctx context.Context, from, to int) error {
	c, err := client.New(client.Config{Endpoints: []string{m.addr}, Timeout: time.Minute})
	if err != nil {
		return err
	}
	defer c.Close()
	next := atomic.Int64{}
	next.Store(int64(from))
	var group sync.WaitGroup
	var failed atomic.Pointer[error]
	for range 200 {
		group.Go(func() {
			v := strings.Repeat("v", *value)
			for failed.Load() == nil {
				n := next.Add(1) - 1
				if n >= int64(to) {
					return
				}
				if _, err := kv.Put(ctx, c, fmt.Sprintf("%08d", n), v); err != nil {
					failed.Store(&err)
				}
			}
		})
	}
	group.Wait()
	if err := failed.Load(); err != nil {
		return *err
	}
	return nil
}

// snapshot makes the member take a snapshot, by requesting a backup.
func (m *member) snapshot(ctx context.Context) error {
	c, err := client.New(client.Config{Endpoints: []string{m.addr}})
	if err != nil {
		return err
	}
	defer c.Close()
	return c.Backup(ctx, discard{})
}

type discard struct{}

func (discard) Write(b []byte) (int, error) { return len(b), nil }

// resident returns the resident memory of the process in MiB.
func (m *member) resident() int {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.process.Cmd.Process.Pid))
	if err != nil {
		return 0
	}
	var kb int
	for line := range strings.Lines(string(data)) {
		if strings.HasPrefix(line, "VmRSS:") {
			fmt.Sscanf(line, "VmRSS: %d", &kb)
		}
	}
	return kb >> 10
}

// disk returns the size of the data directory in MiB.
func (m *member) disk() int64 {
	var total int64
	_ = filepath.Walk(m.dir, func(_ string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			total += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return nil
	})
	return total >> 20
}
