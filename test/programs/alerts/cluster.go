//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// testCluster is the cluster under test.
type testCluster struct {
	options
	*cluster.Cluster
	network  *cluster.Network
	disk     *slowDisk // of the last member
	stopLoad func()
	kills    int // the number of faults that have killed members
}

// memberCount is the number of members.
const memberCount = 3

// memoryLimit is the memory limit of each member. It is the minimum that the program accepts.
const memoryLimit = "64MiB"

// timeout limits each wait for the cluster.
const timeout = 3 * time.Minute

func (c *testCluster) start(ctx context.Context) (err error) {
	var hub cluster.Namespace // of this process, so that Prometheus and the client reach the members
	c.network, err = cluster.NewNetwork(hub, memberCount, 1)
	if err := errors.Join(err, hub.IP("link set lo up"), hub.IP("addr add 10.77.0.1/24 dev br0")); err != nil {
		return err
	}
	if c.disk, err = newSlowDisk(c.Dir); err != nil {
		return err
	}
	secret := filepath.Join(c.Dir, "secret")
	if err := os.WriteFile(secret, []byte(strings.Repeat("canary", 8)), 0o600); err != nil {
		return err
	}
	c.Cluster, err = cluster.New(cluster.Config{
		Program: c.Program, Dir: c.Dir, Size: memberCount, Network: c.network,
		Flags: []string{"--insecure", "--secret-file", secret, "--memory-limit", memoryLimit},
		Customize: func(i int, m *cluster.Member) {
			if i == memberCount-1 {
				m.DataDir = filepath.Join(c.disk.Dir, m.Name)
			}
		},
		Client:  client.Config{Timeout: 5 * time.Second},
		Timeout: timeout,
	})
	if err != nil {
		return err
	}
	if err := c.Start(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() { defer close(done); c.runLoad(ctx) }()
	c.stopLoad = func() { cancel(); <-done }
	return nil
}

// setRoutes runs "ip route" with an action, add or del, for routes that discard all packets
// between one member and the other members.
func (c *testCluster) setRoutes(isolated int, action string) error {
	for i := range c.Members {
		if i == isolated {
			continue
		}
		for _, ends := range [][2]int{{i, isolated}, {isolated, i}} {
			if err := c.network.Hosts[ends[0]].IP("route " + action + " blackhole " + cluster.Addr(0, ends[1]) + "/32"); err != nil {
				return err
			}
		}
	}
	return nil
}

// runLoad sends 50 puts per second until ctx ends, because some alerts measure requests. At
// most 100 puts wait for a response.
func (c *testCluster) runLoad(ctx context.Context) {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	slots := make(chan struct{}, 100)
	for {
		select {
		case <-ctx.Done():
			for range cap(slots) {
				slots <- struct{}{}
			}
			return
		case <-tick.C:
		}
		select {
		case slots <- struct{}{}:
			go func() {
				defer func() { <-slots }()
				_, _ = kv.Put(ctx, c.Client, "load", []byte("value")) // puts can fail during a fault
			}()
		default:
		}
	}
}

// makeFollower transfers leadership to another member if m is the leader.
func (c *testCluster) makeFollower(ctx context.Context, m *cluster.Member) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		leader, err := c.Leader(ctx)
		if err != nil || leader != m {
			return err
		}
		return errors.Join(c.Client.MoveLeader(ctx, 0), fmt.Errorf("%s is the leader", m.Name))
	})
}

func (c *testCluster) stop() error {
	if c.stopLoad != nil {
		c.stopLoad()
	}
	var errs []error
	if c.disk != nil {
		errs = append(errs, c.disk.unfreeze(), c.disk.limitWrites(0, nil))
	}
	c.Close()
	if c.disk != nil {
		errs = append(errs, c.disk.remove())
	}
	return errors.Join(append(errs, c.network.Close())...)
}
