//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// voterZones lists the zones that must each have one voter when the cluster is healthy. The test's
// output calls this layout the "planned shape".
var (
	voterZones  = []string{"a", "b", "c"}
	memberNames = []string{"a1", "a2", "b1", "b2", "c1", "c2", distantZone}
)

const (
	leaderZone  = "b" // not the zone of the first member
	distantZone = "far"
)

type member struct {
	*cluster.Member
	host     int // index in the network
	zone, ip string
	dir      string
	disk     *cluster.Disk
	thaw     func() error // ends a fault of the disk; may be nil
	paused   bool
	client   atomic.Pointer[client.Client] // uses only this member; replaced after a change of ip
}

type testCluster struct {
	cluster.Workspace
	network   network
	processes *cluster.Cluster
	members   []*member
	root      client.Config // credentials of the first member
	writes    cluster.Writes

	// claims is the number of cluster status responses that the test has verified. claimsAtRisk is
	// how many of them arrived while the cluster could not survive another failure.
	claims, claimsAtRisk int
}

// start creates the network and the cluster. The caller must call close, also after an error.
func (c *testCluster) start(ctx context.Context) (err error) {
	if err := errors.Join(
		os.Setenv("CONCORD_ELECTION_TIMEOUT", electionTimeout.String()),
		os.Setenv("CONCORD_HEARTBEAT_INTERVAL", (electionTimeout/10).String()),
		c.network.create(len(memberNames)),
	); err != nil {
		return err
	}
	c.processes, err = cluster.New(cluster.Config{
		Program: c.Program, Dir: c.Dir, Size: len(memberNames), Network: c.network.Network,
		Customize: func(i int, m *cluster.Member) {
			m.Name = memberNames[i]
			m.LogFile = filepath.Join(c.Dir, m.Name+".log")
		},
	})
	if err != nil {
		return err
	}
	var token string
	for i, name := range memberNames {
		m := &member{Member: c.processes.Members[i], host: i, zone: strings.TrimRight(name, "12"), ip: cluster.Addr(0, i), dir: filepath.Join(c.Dir, name)}
		c.members = append(c.members, m)
		disk, err := cluster.NewDisk("ext4", m.dir+".img", m.dir, diskBytes)
		if err != nil {
			return err
		}
		m.disk, m.dir = disk, filepath.Join(m.dir, "member")
		m.Args = []string{"join", token, "--dir", m.dir}
		if i == 0 {
			m.Args = []string{"init", "--start", m.dir, "--cluster", "soak"}
		} else if m.zone == distantZone {
			m.Args = append(m.Args, "--never-vote")
		}
		m.Args = append(m.Args, "--name", name, "--zone", m.zone)
		if err := m.Start(); err != nil {
			return err
		}
		_, err = m.WaitFor(regexp.MustCompile("Started " + name + "|" + name + " joined"))
		if err == nil && i == 0 {
			token, err = c.configure(m)
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		if err := c.connect(m); err != nil {
			return err
		}
	}
	return nil
}

// configure sets up the autopilot on the first member, and returns a join token. These are the only
// operator commands of the run.
func (c *testCluster) configure(first *member) (token string, err error) {
	profile := filepath.Join(first.dir, "profile.json")
	if c.root, err = client.LoadProfile(profile); err != nil {
		return "", err
	}
	run := func(args ...string) (string, error) {
		var stderr strings.Builder
		cmd := first.Namespace.Command(c.Program, append(args, "--profile", profile)...)
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		if err != nil {
			return "", fmt.Errorf("concord %s: %w: %s", strings.Join(args, " "), err, &stderr)
		}
		return strings.TrimSpace(string(out)), nil
	}
	if _, err := run("cluster", "autopilot", "--voters", fmt.Sprint(len(voterZones)), "--leader-zone", leaderZone,
		"--dead-after", deadAfter.String(), "--remove-after", removeAfter.String()); err != nil {
		return "", err
	}
	return run("cluster", "invite", "--machines", fmt.Sprint(len(memberNames)-1), "-o", "value")
}

// connect gives m a client for its current address.
func (c *testCluster) connect(m *member) error {
	m.ClientAddr = m.ip + ":2379"
	cfg := c.root
	cfg.Endpoints = []string{"https://" + m.ClientAddr}
	next, err := client.New(cfg)
	if err != nil {
		return err
	}
	if old := m.client.Swap(next); old != nil {
		return old.Close()
	}
	return nil
}

func (c *testCluster) close() error {
	var errs []error
	for _, m := range c.members {
		errs = append(errs, thaw(c, m)) // a process that waits for a frozen disk cannot end
	}
	c.processes.Close()
	for _, m := range c.members {
		if m.disk != nil {
			errs = append(errs, m.disk.Remove())
		}
		if client := m.client.Load(); client != nil {
			errs = append(errs, client.Close())
		}
	}
	return errors.Join(append(errs, c.network.close())...)
}

// checkProcesses returns an error if a member's process has exited although the test did not kill
// it.
func (c *testCluster) checkProcesses() error {
	for _, m := range c.members {
		if m.Process != nil && m.HasEnded() {
			return fmt.Errorf("the process of %s has ended by itself: %v", m.Name, m.Cmd.ProcessState)
		}
	}
	return nil
}

// await calls try until it succeeds. It fails at once if a member exits.
func (c *testCluster) await(ctx context.Context, try func(context.Context) error) error {
	var exited error
	err := cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		err := try(ctx)
		exited = c.checkProcesses()
		if exited != nil {
			return nil
		}
		if err != nil {
			_ = cluster.Pause(ctx, 400*time.Millisecond) // a status request is expensive; Retry handles the end of ctx
		}
		return err
	})
	return errors.Join(exited, err)
}
