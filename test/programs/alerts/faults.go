//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// fault is an injected failure, with the alerts and the status texts that it must cause.
type fault struct {
	description  string
	inject, heal func(context.Context) error
	alerts       []alert
	// readyzOf is the member whose page /readyz?verbose is checked, or nil if no member runs.
	readyzOf *cluster.Member
	// readyz is a text that /readyz?verbose must contain. If the text starts with "[-]" (a failed
	// check), the test expects an HTTP error instead of 200.
	readyz string
	// statusOf is the member against which the test runs 'concord cluster status' and 'concord
	// top'.
	statusOf *cluster.Member
	// status is a text that 'concord cluster status' and 'concord top' must print.
	status string
}

// alert identifies an expected alert by its name and some of its labels.
type alert struct {
	name   string
	labels map[string]string
}

// reportedBy returns the labels of an alert that member m reports about itself.
func reportedBy(m *cluster.Member) map[string]string { return map[string]string{"instance": m.Name} }

func about(m *cluster.Member) map[string]string { return map[string]string{"peer": m.Name} }

// faults maps the name of a fault to a function that selects the affected members.
var faults = map[string]func(*testCluster, context.Context) (*fault, error){
	"all":      (*testCluster).killAll,
	"kill":     (*testCluster).killLeader,
	"majority": (*testCluster).killMajority,
	"cut":      (*testCluster).cutNetwork,
	"memory":   (*testCluster).fillMemory,
	"slow":     (*testCluster).slowDownDisk,
	"stall":    (*testCluster).stallDisk,
}

func faultNames() []string { return slices.Sorted(maps.Keys(faults)) }

func (c *testCluster) kill(members ...*cluster.Member) error {
	c.kills++
	for _, m := range members {
		m.Kill()
	}
	return nil
}

func (c *testCluster) killLeader(ctx context.Context) (*fault, error) {
	leader, err := c.Leader(ctx)
	if err != nil {
		return nil, err
	}
	others := c.Others(leader)
	return &fault{
		description: "kill -9 of the leader, " + leader.Name,
		inject:      func(context.Context) error { return c.kill(leader) },
		heal:        func(context.Context) error { return leader.Start() },
		alerts:      []alert{{"ConcordMemberDown", about(leader)}, {"ConcordMajorityAtRisk", nil}},
		readyzOf:    others[0], readyz: "[+]leader ok",
		statusOf: others[1], status: "2 of 3 voters, survives 0 failures: " + leader.Name + " ",
	}, nil
}

func (c *testCluster) killMajority(ctx context.Context) (*fault, error) {
	leader, err := c.Leader(ctx)
	if err != nil {
		return nil, err
	}
	others := c.Others(leader)
	return &fault{
		description: fmt.Sprintf("kill -9 of the leader, %s, and of %s", leader.Name, others[0].Name),
		inject:      func(context.Context) error { return c.kill(leader, others[0]) },
		heal:        func(context.Context) error { return errors.Join(leader.Start(), others[0].Start()) },
		alerts:      []alert{{"ConcordNoLeader", nil}},
		readyzOf:    others[1], readyz: "[-]leader failed: no leader for ",
		statusOf: others[1], status: "no majority: 1 of 3 voters responds and 2 are needed: ",
	}, nil
}

func (c *testCluster) killAll(context.Context) (*fault, error) {
	return &fault{
		description: "kill -9 of all members",
		inject:      func(context.Context) error { return c.kill(c.Members...) },
		heal:        func(context.Context) error { return c.Launch() },
		alerts:      []alert{{"ConcordDown", nil}},
	}, nil
}

func (c *testCluster) cutNetwork(ctx context.Context) (*fault, error) {
	const isolated = 1
	m := c.Members[isolated]
	if err := c.makeFollower(ctx, m); err != nil {
		return nil, err
	}
	return &fault{
		description: "no network between " + m.Name + " and the other members",
		inject:      func(context.Context) error { return c.setRoutes(isolated, "add") },
		heal:        func(context.Context) error { return c.setRoutes(isolated, "del") },
		alerts:      []alert{{"ConcordMemberWithoutLeader", reportedBy(m)}, {"ConcordMemberDown", about(m)}},
		readyzOf:    m, readyz: "[-]leader failed: no leader for ",
		statusOf: c.Members[0], status: "2 of 3 voters, survives 0 failures: " + m.Name + " ",
	}, nil
}

func (c *testCluster) fillMemory(ctx context.Context) (*fault, error) {
	m := c.Members[0]
	var refill sync.WaitGroup
	refilling, stopRefilling := context.WithCancel(ctx)
	return &fault{
		description: "puts of 256 KiB until the memory limit of " + memoryLimit + " is reached",
		inject: func(ctx context.Context) error {
			err := c.putUntilFull(ctx)
			// A member frees its buffers soon after it has reached the limit. Without more puts,
			// the fault could end by itself.
			refill.Go(func() {
				for retry.Sleep(refilling, time.Second) {
					_ = c.putUntilFull(refilling) // the reports show whether the memory is full
				}
			})
			return err
		},
		heal: func(ctx context.Context) error {
			stopRefilling()
			refill.Wait()
			return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
				_, err := kv.DeleteRange(ctx, c.Client, kv.Op{Key: []byte("fill/"), End: []byte("fill0")})
				return err
			})
		},
		alerts:   []alert{{"ConcordMemoryFull", nil}},
		readyzOf: m, readyz: "[!]memory ok, but: ",
		statusOf: m, status: " is reached, so writes that add data are rejected",
	}, nil
}

// putUntilFull writes new keys until the cluster rejects one for lack of memory.
func (c *testCluster) putUntilFull(ctx context.Context) error {
	value := make([]byte, 256<<10)
	for range 10_000 {
		_, err := kv.Put(ctx, c.Client, "fill/"+rand.Text(), value)
		if errors.Is(err, kv.ErrNoMemory) {
			return nil
		}
		if err != nil && kv.CodeOf(err) != kv.Unavailable {
			return err
		}
	}
	return errors.New("the member accepted 10000 puts without reaching its memory limit")
}

// slowWrites is the number of writes per second that the slow disk accepts.
const slowWrites = 4

func (c *testCluster) slowDownDisk(ctx context.Context) (*fault, error) {
	m := c.Members[memberCount-1]
	if err := c.makeFollower(ctx, m); err != nil {
		return nil, err
	}
	return &fault{
		description: fmt.Sprintf("the disk of %s accepts %d writes per second", m.Name, slowWrites),
		inject:      func(context.Context) error { return c.disk.limitWrites(slowWrites, m) },
		heal:        func(context.Context) error { return c.disk.limitWrites(0, nil) },
		alerts:      []alert{{"ConcordDiskSlow", reportedBy(m)}},
		readyzOf:    m, readyz: "[!]disk_latency ok, but: the disk is slow: ",
		statusOf: c.Members[0], status: m.Name + ": the disk is slow: one of ten log writes takes longer than ",
	}, nil
}

func (c *testCluster) stallDisk(ctx context.Context) (*fault, error) {
	m := c.Members[memberCount-1]
	if err := c.makeFollower(ctx, m); err != nil {
		return nil, err
	}
	return &fault{
		description: "the disk of " + m.Name + " does not complete writes",
		inject:      func(context.Context) error { return c.disk.freeze() },
		heal:        func(context.Context) error { return c.disk.unfreeze() },
		alerts:      []alert{{"ConcordDiskStalled", reportedBy(m)}},
		readyzOf:    m, readyz: "[-]disk_writes failed: a disk write has not finished for more than ",
		statusOf: c.Members[0], status: "the disk of " + m.Name + " does not finish its writes",
	}, nil
}
