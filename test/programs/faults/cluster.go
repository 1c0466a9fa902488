//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// timeout limits each wait for the cluster. It is much longer than necessary on an idle
// machine, so that a busy machine does not cause an error.
const timeout = 3 * time.Minute

// testCluster is the cluster under test.
type testCluster struct {
	*cluster.Cluster
	disks map[*cluster.Member]*cluster.Disk // empty without power cuts
}

func startCluster(ctx context.Context, o options) (_ *testCluster, err error) {
	c := &testCluster{disks: map[*cluster.Member]*cluster.Disk{}}
	defer func() {
		if err != nil {
			c.stop()
		}
	}()
	c.Cluster, err = cluster.New(cluster.Config{
		Program: o.Program, Dir: o.Dir, Size: o.members,
		Flags:     []string{"--election-timeout", o.electionTimeout.String(), "--heartbeat-interval", (o.electionTimeout / 10).String()},
		Proxy:     slices.ContainsFunc(o.kinds, isCut),
		Customize: func(_ int, m *cluster.Member) { m.DataDir = filepath.Join(m.DataDir, "data") },
		Client:    client.Config{Timeout: timeout},
		Timeout:   timeout,
	})
	if err != nil {
		return nil, err
	}
	if slices.Contains(o.kinds, powerCut) {
		for _, m := range c.Members {
			dir := filepath.Dir(m.DataDir)
			disk, err := cluster.NewDisk("ext4", dir+".img", dir, diskSize)
			if err != nil {
				return nil, err
			}
			c.disks[m] = disk
		}
	}
	return c, c.Start(ctx)
}

var cutDirections = map[string]cluster.Direction{cutBoth: cluster.Both, cutIn: cluster.Inbound, cutOut: cluster.Outbound}

// inject starts a fault of a member. heal ends it.
func (c *testCluster) inject(ctx context.Context, m *cluster.Member, kind string) error {
	switch {
	case kind == pauseLeader:
		return m.Pause()
	case isCut(kind):
		return c.Cut(ctx, m, cutDirections[kind])
	case kind == powerCut:
		// Suspend the member before shutting down its file system. During the shutdown, ext4 can
		// report a successful sync for data that it loses, which cannot happen in a real power cut.
		//
		// This ext4 behavior was seen in 21 of 300 shutdowns, with preallocated files.
		if err := errors.Join(m.Pause(), cutPower(c.disks[m])); err != nil {
			return err
		}
	}
	m.Kill()
	return nil
}

func (c *testCluster) heal(m *cluster.Member, kind string) error {
	switch {
	case kind == pauseLeader:
		return m.Resume()
	case isCut(kind):
		c.Heal()
		return nil
	case kind == powerCut:
		if err := restorePower(c.disks[m]); err != nil {
			return err
		}
	}
	return m.Start()
}

func (c *testCluster) stop() {
	c.Close()
	for m, disk := range c.disks {
		if err := disk.Remove(); err != nil {
			fmt.Println("remove the disk of", m.Name+":", err)
		}
	}
	clear(c.disks)
}

// checkEqualStates waits until all members have applied the same index and have the same
// state hash.
func (c *testCluster) checkEqualStates(ctx context.Context) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		var first kv.Status
		for i, m := range c.Members {
			s, err := c.Client.Status(ctx, m.ClientAddr)
			if err != nil {
				return err
			}
			if i == 0 {
				first = s
			}
			if s.Applied != first.Applied || s.Hash != first.Hash || s.Hash == 0 {
				return fmt.Errorf("members have different states: %s has hash %x at index %d, %s has hash %x at index %d",
					c.Members[0].Name, first.Hash, first.Applied, m.Name, s.Hash, s.Applied)
			}
		}
		return nil
	})
}
