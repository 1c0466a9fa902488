//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

type scenario struct {
	options
	members  []*cluster.Member
	proxy    *cluster.Proxy
	profile  profile.Profile
	store    *client.Client
	clients  map[string]*process
	start    kv.Revision // before the first write of a client
	cleanups []func()
}

func (s *scenario) path(name string) string { return filepath.Join(s.Dir, name) }

func (s *scenario) stop() {
	for _, cleanup := range slices.Backward(s.cleanups) {
		cleanup()
	}
}

// startMembers starts the cluster. The members use no TLS among themselves, because the proxy between them must read which member has
// opened each connection.
func (s *scenario) startMembers(ctx context.Context) (err error) {
	hosts := []string{"localhost"}
	if s.failover {
		hosts, err = append([]string{clusterName}, addresses...), s.prepareName()
	}
	if err := errors.Join(err, command(s.Program, "init", s.path("keys"), "--host", strings.Join(hosts, ","))); err != nil {
		return err
	}
	var addrs, peers []string
	for range 6 {
		addr, release, err := loopback.Reserve()
		if err != nil {
			return err
		}
		addrs, s.cleanups = append(addrs, addr), append(s.cleanups, release)
	}
	clientAddrs, peerAddrs := addrs[:3], addrs[3:]
	if s.failover {
		clientAddrs = withPort(addresses...)
	}
	if s.proxy, err = cluster.NewProxy(peerAddrs); err != nil {
		return err
	}
	s.cleanups = append(s.cleanups, s.proxy.Close)
	for i := range peerAddrs {
		peers = append(peers, fmt.Sprintf("n%d=%s", i+1, s.proxy.Addr(i)))
	}
	for i, addr := range clientAddrs[:3] {
		name := fmt.Sprint("n", i+1)
		m := &cluster.Member{Name: name, ClientAddr: addr, Program: s.Program, LogFile: s.path(name + ".log"), Args: []string{
			"serve", "--name", name, "--data-dir", s.path(name), "--client-addr", addr, "--peer-addr", peerAddrs[i], "--dns-addr", "off",
			"--peers", strings.Join(peers, ","), "--tls-cert", s.path("keys/server.pem"), "--tls-key", s.path("keys/server.key"),
		}}
		s.members, s.cleanups = append(s.members, m), append(s.cleanups, m.Kill)
		if err := m.Start(); err != nil {
			return err
		}
	}
	return s.connect(ctx, clientAddrs)
}

func (s *scenario) connect(ctx context.Context, endpoints []string) error {
	authority, readErr := os.ReadFile(s.path("keys/ca.pem"))
	s.profile = profile.Profile{Endpoints: endpoints, Authorities: string(authority)}
	loadTLS, err := s.profile.TLS()
	if err = errors.Join(err, readErr); err != nil {
		return err
	}
	concord := func(args ...string) (string, error) {
		cmd := exec.CommandContext(ctx, s.Program, append(args, "--endpoints", strings.Join(endpoints, ","),
			"--tls-ca", s.path("keys/ca.pem"), "--timeout", timeout.String())...)
		cmd.Stdin = strings.NewReader("secret\n")
		output, err := cmd.Output()
		if failed, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("concord %s: %s", args[0], failed.Stderr)
		}
		return strings.TrimSpace(string(output)), err
	}
	// Retain old revisions for a day, because checkFence reads all of them at the end of the run.
	for _, command := range []string{"user add root", "user grant root root", "cluster retention --time 1d", "auth enable"} {
		if _, err := concord(strings.Fields(command)...); err != nil {
			return err
		}
	}
	s.profile.Token, err = concord("token", "create", "--user", "root:secret", "--prefix", "s/", "--prefix", service.Prefix, "--allow", "all")
	if err != nil {
		return err
	}
	if s.store, err = client.New(client.Config{Endpoints: endpoints, Token: s.profile.Token, LoadTLS: loadTLS, Timeout: timeout}); err != nil {
		return err
	}
	s.cleanups = append(s.cleanups, func() { _ = s.store.Close() })
	_, err = s.waitLeader(ctx)
	return err
}

// waitLeader waits until all members follow a leader, and records their IDs.
func (s *scenario) waitLeader(ctx context.Context) (*cluster.Member, error) {
	for i, m := range s.members {
		err := cluster.Retry(ctx, timeout, func(ctx context.Context) error {
			status, err := s.store.Status(ctx, m.ClientAddr)
			if err != nil || status.Leader == 0 {
				return errors.Join(fmt.Errorf("%s has no leader", m.Name), err)
			}
			s.proxy.SetID(uint64(status.Member), i)
			s.profile.ClusterID = status.Cluster.String()
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return cluster.Leader(ctx, s.store, timeout, s.members)
}

// Each of the following faults lasts until all clients have made progress without the affected member.

func (s *scenario) kill(ctx context.Context, m *cluster.Member) error {
	m.Kill()
	return errors.Join(s.waitProgress(ctx), m.Start())
}

func (s *scenario) pause(ctx context.Context, m *cluster.Member) error {
	return errors.Join(m.Cmd.Process.Signal(syscall.SIGSTOP), s.waitProgress(ctx), m.Cmd.Process.Signal(syscall.SIGCONT))
}

func (s *scenario) disconnect(ctx context.Context, m *cluster.Member) error {
	s.proxy.Cut(slices.Index(s.members, m), true, true)
	defer s.proxy.Heal()
	return s.waitProgress(ctx)
}

// outage pauses all members until the clients have lost their leases, and then kills one member.
func (s *scenario) outage(ctx context.Context, m *cluster.Member) error {
	signalAll := func(signal os.Signal) (err error) {
		for _, m := range s.members {
			err = errors.Join(err, m.Cmd.Process.Signal(signal))
		}
		return err
	}
	return errors.Join(signalAll(syscall.SIGSTOP), cluster.Pause(ctx, ttl+ttl/2), signalAll(syscall.SIGCONT), s.kill(ctx, m))
}
