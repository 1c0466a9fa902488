package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// benchmark contains the cluster under test.
type benchmark struct {
	cluster.Workspace
	keys int

	*cluster.Cluster // always has three members; a new member reuses the addresses of a removed one
	direct           map[*cluster.Member]*client.Client

	writes      *cluster.Writes // of the load
	inBackup    *cluster.Writes // acknowledged before the backup began
	commandPeak int64           // highest resident memory of a command in the current step, in bytes
}

// memoryLimit returns the limit of each member in bytes. A member that needs more rejects writes,
// which fails the benchmark.
func (b *benchmark) memoryLimit() int64 { return 512<<20 + 2*valueBytes*int64(b.keys) }

// form starts an empty cluster.
func (b *benchmark) form(ctx context.Context) error {
	secret, err := cluster.Run(b.Program, "secret")
	if err != nil {
		return err
	}
	b.Cluster, err = cluster.New(cluster.Config{Program: b.Program, Dir: b.Dir, Size: 3, Timeout: stepTimeout})
	if err != nil {
		return err
	}
	b.direct = map[*cluster.Member]*client.Client{}
	for _, m := range b.Members {
		m.Args = m.ServeArgs("--peer-addr", m.PeerAddr, "--dns-addr", "off",
			"--cluster", "scale", "--secret", secret, "--no-multicast", "--join", strings.Join(b.PeerAddrs(), ","),
			"--memory-limit", fmt.Sprint(b.memoryLimit()))
		direct, err := client.New(client.Config{Endpoints: []string{m.ClientAddr}, Timeout: stepTimeout})
		if err != nil {
			return err
		}
		b.direct[m] = direct
	}
	if err := b.Connect(client.Config{Timeout: stepTimeout}); err != nil {
		return err
	}
	b.writes = new(cluster.Writes)
	return b.growToThree(ctx)
}

func (b *benchmark) close() {
	for _, direct := range b.direct {
		_ = direct.Close() // errors no longer matter after the measurement
	}
	b.Cluster.Close()
}

// awaitWrite retries a put on the member m until it succeeds. The success proves that m has applied
// all earlier writes.
func (b *benchmark) awaitWrite(ctx context.Context, m *cluster.Member) error {
	return cluster.Retry(ctx, stepTimeout, func(ctx context.Context) error {
		_, err := kv.Put(ctx, b.direct[m], "ready", m.Name)
		return err
	})
}

// roles returns the leader and one follower.
func (b *benchmark) roles(ctx context.Context) (leader, follower *cluster.Member, err error) {
	leader, err = b.Leader(ctx)
	return leader, b.Others(leader)[0], err
}

// destroy kills m and deletes its data.
func (b *benchmark) destroy(m *cluster.Member) error {
	m.Kill()
	return os.RemoveAll(m.DataDir)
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
	for _, m := range b.Members {
		if m.Process == nil {
			continue
		}
		if err := m.ResetPeakMemory(); err != nil {
			return err
		}
	}
	return nil
}

// peakMemory returns the highest resident memory of one member or command since resetPeakMemory, in
// bytes.
func (b *benchmark) peakMemory() (int64, error) {
	highest := b.commandPeak
	for _, m := range b.Members {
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
