//go:build linux

package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// diskBytes is the size of a member's disk. It is large enough for the old, renamed data
// directories that accumulate when a member rejoins many times.
const diskBytes = 1 << 30

func freeze(_ *testCluster, m *member) error {
	m.thaw = func() error { return fsfreeze("--unfreeze", m) }
	return fsfreeze("--freeze", m)
}

// slowDown simulates a slow disk: the disk of m is blocked, except for a short moment every two
// election timeouts.
func slowDown(_ *testCluster, m *member) error {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	m.thaw = func() error { cancel(); return <-done }
	go func() {
		var err error
		for err == nil && cluster.Pause(ctx, 10*time.Millisecond) == nil {
			err = fsfreeze("--freeze", m)
			_ = cluster.Pause(ctx, 2*electionTimeout)
			err = errors.Join(err, fsfreeze("--unfreeze", m))
		}
		done <- err
	}()
	return nil
}

func thaw(c *testCluster, m *member) (err error) {
	if m.thaw != nil {
		err, m.thaw = m.thaw(), nil
	}
	return err
}

func fsfreeze(flag string, m *member) error {
	_, err := cluster.Run("fsfreeze", flag, m.disk.Dir)
	return err
}

// fill makes the disk of m full. It allocates all free space, and then writes large values until
// the space that the Raft log has preallocated is used up too.
func fill(c *testCluster, m *member) error {
	f, err := os.Create(filepath.Join(m.disk.Dir, "filler"))
	if err != nil {
		return err
	}
	defer f.Close()
	size := int64(0)
	return c.await(context.Background(), func(ctx context.Context) error {
		for step := int64(diskBytes); step >= 4096; step /= 2 {
			for syscall.Fallocate(int(f.Fd()), 0, size, step) == nil {
				size += step
			}
		}
		// While the others have room, the client repeats a rejected put until its context ends.
		writing, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		for range 4 {
			_, _ = kv.Put(writing, m.client.Load(), "large", make([]byte, 1<<20)) // the status shows the effect
		}
		return checkDiskIsFull(ctx, m)
	})
}

func checkDiskIsFull(ctx context.Context, m *member) error {
	status, err := m.client.Load().ClusterStatus(ctx)
	if err != nil {
		return err
	}
	for _, listed := range status.Members {
		if listed.ID == status.Asked && listed.Report != nil && listed.Disk.Full {
			return nil
		}
	}
	return errors.New("the member does not report a full disk")
}

func empty(_ *testCluster, m *member) error { return os.Remove(filepath.Join(m.disk.Dir, "filler")) }
