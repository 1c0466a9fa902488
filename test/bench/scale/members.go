package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// benchmark contains the cluster under test.
type benchmark struct {
	cluster.Workspace
	keys int

	members  []*cluster.Member // always three; a new member reuses the addresses of a removed one
	direct   map[*cluster.Member]*client.Client
	client   *client.Client // uses all members
	releases []func()       // end the reservations of the addresses

	writes      *cluster.Writes // of the load
	inBackup    *cluster.Writes // acknowledged before the backup began
	commandPeak int64           // highest resident memory of a command in the current step, in bytes
}

// memoryLimit returns the limit of each member in bytes. A member that needs more rejects writes, which fails the benchmark.
func (b *benchmark) memoryLimit() int64 { return 512<<20 + 2*valueBytes*int64(b.keys) }

func (b *benchmark) dataDir(m *cluster.Member) string { return filepath.Join(b.Dir, m.Name) }

// form starts an empty cluster.
func (b *benchmark) form(ctx context.Context) error {
	var addrs []string
	for range 6 {
		addr, release, err := loopback.Reserve()
		if err != nil {
			return err
		}
		addrs = append(addrs, addr)
		b.releases = append(b.releases, release)
	}
	clientAddrs, peerAddrs := addrs[:3], addrs[3:]
	secret, err := cluster.Run(b.Program, "secret")
	if err != nil {
		return err
	}
	b.direct = map[*cluster.Member]*client.Client{}
	for i, addr := range clientAddrs {
		m := &cluster.Member{Name: fmt.Sprint("n", i+1), ClientAddr: addr, Program: b.Program}
		m.LogFile = b.dataDir(m) + ".log"
		m.Args = []string{
			"serve", "--name", m.Name, "--data-dir", b.dataDir(m), "--client-addr", addr, "--peer-addr", peerAddrs[i], "--dns-addr", "off",
			"--cluster", "scale", "--secret", secret, "--no-multicast", "--join", strings.Join(peerAddrs, ","),
			"--memory-limit", fmt.Sprint(b.memoryLimit()),
		}
		direct, err := client.New(client.Config{Endpoints: []string{addr}, Timeout: stepTimeout})
		if err != nil {
			return err
		}
		b.direct[m] = direct
		b.members = append(b.members, m)
	}
	b.client, err = client.New(client.Config{Endpoints: clientAddrs, Timeout: stepTimeout})
	if err != nil {
		return err
	}
	b.writes = new(cluster.Writes)
	return b.growToThree(ctx)
}

func (b *benchmark) close() {
	if b.client != nil {
		_ = b.client.Close() // errors no longer matter after the measurement
	}
	for _, m := range b.members {
		_ = b.direct[m].Close()
		m.Kill()
	}
	for _, release := range b.releases {
		release()
	}
}

// awaitWrite retries a put on the member m until it succeeds. The success proves that m has applied all earlier writes.
func (b *benchmark) awaitWrite(ctx context.Context, m *cluster.Member) error {
	return cluster.Retry(ctx, stepTimeout, func(ctx context.Context) error {
		_, err := kv.Put(ctx, b.direct[m], "ready", m.Name)
		return err
	})
}

// roles returns the leader and one follower.
func (b *benchmark) roles(ctx context.Context) (leader, follower *cluster.Member, err error) {
	leader, err = cluster.Leader(ctx, b.client, stepTimeout, b.members)
	if leader == b.members[0] {
		return leader, b.members[1], err
	}
	return leader, b.members[0], err
}

// destroy kills m and deletes its data.
func (b *benchmark) destroy(m *cluster.Member) error {
	m.Kill()
	return os.RemoveAll(b.dataDir(m))
}

// command runs the concord program, and records its peak memory.
func (b *benchmark) command(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, b.Program, args...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	peakKiB := cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss
	b.commandPeak = max(b.commandPeak, peakKiB<<10)
	return nil
}

func (b *benchmark) resetPeakMemory() error {
	b.commandPeak = 0
	for _, m := range b.members {
		if m.Process == nil {
			continue
		}
		if err := m.ResetPeakMemory(); err != nil {
			return err
		}
	}
	return nil
}

// peakMemory returns the highest resident memory of one member or command since resetPeakMemory, in bytes.
func (b *benchmark) peakMemory() (int64, error) {
	highest := b.commandPeak
	for _, m := range b.members {
		if m.Process == nil {
			continue
		}
		peak, err := m.Memory("VmHWM")
		if err != nil {
			return 0, err
		}
		highest = max(highest, peak)
	}
	return highest, nil
}
