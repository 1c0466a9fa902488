//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// timeout limits each wait for the cluster. It is much longer than necessary on an idle
// machine, so that a busy machine does not cause an error.
const timeout = 3 * time.Minute

// testCluster is the cluster under test.
type testCluster struct {
	members []*member
	client  *client.Client
	proxy   *cluster.Proxy // between the members; nil if no fault needs it
	release []func()       // release the reserved addresses
}

// member is a process and its disk.
type member struct {
	cluster.Member
	peerAddr string
	disk     *cluster.Disk // nil without power cuts
}

func startCluster(ctx context.Context, o options) (_ *testCluster, err error) {
	c := &testCluster{}
	defer func() {
		if err != nil {
			c.stop()
		}
	}()
	var endpoints []string
	for i := range o.members {
		m, err := c.addMember(o, fmt.Sprintf("n%d", i+1))
		if err != nil {
			return nil, err
		}
		endpoints = append(endpoints, m.ClientAddr)
	}
	peers, err := c.peerList(o)
	if err != nil {
		return nil, err
	}
	for _, m := range c.members {
		m.Args = append(m.Args, "--peers", peers)
		if err := m.Start(); err != nil {
			return nil, err
		}
	}
	if c.client, err = client.New(client.Config{Endpoints: endpoints, Timeout: timeout}); err != nil {
		return nil, err
	}
	if err := c.waitReady(ctx); err != nil {
		return nil, err
	}
	return c, c.setMemberIDs(ctx)
}

// addMember reserves addresses for a member and creates its disk. It does not start the
// process.
func (c *testCluster) addMember(o options, name string) (*member, error) {
	m := &member{}
	c.members = append(c.members, m)
	for _, addr := range []*string{&m.ClientAddr, &m.peerAddr} {
		reserved, release, err := loopback.Reserve()
		if err != nil {
			return nil, err
		}
		*addr, c.release = reserved, append(c.release, release)
	}
	dir := filepath.Join(o.Dir, name)
	m.Name, m.Program, m.LogFile = name, o.Program, dir+".log"
	m.Args = []string{
		"serve", "--name", name, "--data-dir", filepath.Join(dir, "data"), "--client-addr", m.ClientAddr, "--peer-addr", m.peerAddr,
		"--election-timeout", o.electionTimeout.String(), "--heartbeat-interval", (o.electionTimeout / 10).String(),
	}
	var err error
	if slices.Contains(o.kinds, powerCut) {
		m.disk, err = cluster.NewDisk("ext4", dir+".img", dir, diskSize)
	}
	return m, err
}

// peerList returns the value of --peers. If a selected fault interrupts the network, the addresses
// are those of a proxy.
func (c *testCluster) peerList(o options) (string, error) {
	addrs := make([]string, len(c.members))
	for i, m := range c.members {
		addrs[i] = m.peerAddr
	}
	if slices.ContainsFunc(o.kinds, isCut) {
		var err error
		if c.proxy, err = cluster.NewProxy(addrs); err != nil {
			return "", err
		}
		for i := range addrs {
			addrs[i] = c.proxy.Addr(i)
		}
	}
	for i, m := range c.members {
		addrs[i] = m.Name + "=" + addrs[i]
	}
	return strings.Join(addrs, ","), nil
}

// setMemberIDs passes the member IDs to the proxy.
func (c *testCluster) setMemberIDs(ctx context.Context) error {
	if c.proxy == nil {
		return nil
	}
	for i, m := range c.members {
		s, err := c.client.Status(ctx, m.ClientAddr)
		if err != nil {
			return fmt.Errorf("request the member ID of %s: %w", m.Name, err)
		}
		c.proxy.SetID(uint64(s.Member), i)
	}
	return nil
}

// inject starts a fault of a member. heal ends it.
func (c *testCluster) inject(m *member, kind string) error {
	switch {
	case kind == pauseLeader:
		return m.Cmd.Process.Signal(syscall.SIGSTOP)
	case isCut(kind):
		c.proxy.Cut(slices.Index(c.members, m), kind != cutOut, kind != cutIn)
		return nil
	case kind == powerCut:
		// Stop the process before the file system is shut down. Otherwise, ext4 could lose data and
		// still report a successful sync to the process, which a real power cut cannot cause. ext4
		// did this in 21 of 300 shutdowns, for files whose blocks were allocated but not yet
		// written.
		if err := errors.Join(m.Cmd.Process.Signal(syscall.SIGSTOP), cutPower(m.disk)); err != nil {
			return err
		}
	}
	m.Kill()
	return nil
}

func (c *testCluster) heal(m *member, kind string) error {
	switch {
	case kind == pauseLeader:
		return m.Cmd.Process.Signal(syscall.SIGCONT)
	case isCut(kind):
		c.proxy.Heal()
		return nil
	case kind == powerCut:
		if err := restorePower(m.disk); err != nil {
			return err
		}
	}
	return m.Start()
}

func (c *testCluster) stop() {
	if c.client != nil {
		_ = c.client.Close() // its calls have ended
		c.client = nil
	}
	for _, m := range c.members {
		m.Kill()
		if m.disk != nil {
			if err := m.disk.Remove(); err != nil {
				fmt.Println("remove the disk of", m.Name+":", err)
			}
		}
	}
	for _, release := range c.release {
		release()
	}
	c.members, c.release = nil, nil
	if c.proxy != nil {
		c.proxy.Close()
	}
}

func (c *testCluster) leader(ctx context.Context) (*member, error) {
	var members []*cluster.Member
	for _, m := range c.members {
		members = append(members, &m.Member)
	}
	leader, err := cluster.Leader(ctx, c.client, timeout, members)
	if err != nil {
		return nil, err
	}
	return c.members[slices.Index(members, leader)], nil
}

// waitReady waits until each member returns the result of a linearizable read.
func (c *testCluster) waitReady(ctx context.Context) error {
	for _, m := range c.members {
		err := cluster.Retry(ctx, timeout, func(ctx context.Context) error {
			own, err := client.New(client.Config{Endpoints: []string{m.ClientAddr}})
			if err != nil {
				return err
			}
			defer own.Close()
			_, err = own.Range(ctx, kv.Range{Key: []byte("ready")})
			return err
		})
		if err != nil {
			return fmt.Errorf("member %s is not ready: %w", m.Name, err)
		}
	}
	return nil
}

// checkEqualStates waits until all members have applied the same index and have the same
// state hash.
func (c *testCluster) checkEqualStates(ctx context.Context) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		var first kv.Status
		for i, m := range c.members {
			s, err := c.client.Status(ctx, m.ClientAddr)
			if err != nil {
				return err
			}
			if i == 0 {
				first = s
			}
			if s.Applied != first.Applied || s.Hash != first.Hash || s.Hash == 0 {
				return fmt.Errorf("members have different states: %s has hash %x at index %d, %s has hash %x at index %d",
					c.members[0].Name, first.Hash, first.Applied, m.Name, s.Hash, s.Applied)
			}
		}
		return nil
	})
}
