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

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

type scenario struct {
	options
	*cluster.Cluster
	profile  profile.Profile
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

// startMembers starts the cluster. The members use no TLS among themselves, because the proxy
// between them must read which member has opened each connection.
func (s *scenario) startMembers(ctx context.Context) (err error) {
	hosts := []string{"localhost"}
	if s.failover {
		hosts, err = append([]string{clusterName}, addresses...), s.prepareName()
	}
	if err := errors.Join(err, command(s.Program, "init", s.path("keys"), "--host", strings.Join(hosts, ","))); err != nil {
		return err
	}
	s.Cluster, err = cluster.New(cluster.Config{
		Program: s.Program, Dir: s.Dir, Size: 3, Proxy: true, Timeout: timeout,
		Flags: []string{"--dns-addr", "off", "--tls-cert", s.path("keys/server.pem"), "--tls-key", s.path("keys/server.key")},
		Customize: func(i int, m *cluster.Member) {
			if s.failover {
				m.ClientAddr = withPort(addresses...)[i]
			}
		},
	})
	if err != nil {
		return err
	}
	s.cleanups = append(s.cleanups, s.Close)
	if err := s.Launch(); err != nil {
		return err
	}
	if s.failover {
		return s.connect(ctx, withPort(addresses...))
	}
	return s.connect(ctx, s.Endpoints())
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
	s.profile.Token, err = concord("token", "create", "--user", "root:secret",
		"--prefix", "s/", "--prefix", service.Prefix, "--allow", "readwrite")
	if err != nil {
		return err
	}
	if err := s.Connect(client.Config{Endpoints: endpoints, Token: s.profile.Token, LoadTLS: loadTLS, Timeout: timeout}); err != nil {
		return err
	}
	_, err = s.waitLeader(ctx)
	return err
}

// waitLeader waits until all members follow a leader, and records the cluster ID.
func (s *scenario) waitLeader(ctx context.Context) (*cluster.Member, error) {
	for _, m := range s.Members {
		err := cluster.Retry(ctx, timeout, func(ctx context.Context) error {
			status, err := s.Client.Status(ctx, m.ClientAddr)
			if err != nil || status.Leader == 0 {
				return errors.Join(fmt.Errorf("%s has no leader", m.Name), err)
			}
			s.profile.ClusterID = status.Cluster.String()
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return s.Leader(ctx)
}

// Each of the following faults lasts until all clients have made progress without the affected
// member.

func (s *scenario) kill(ctx context.Context, m *cluster.Member) error {
	m.Kill()
	return errors.Join(s.waitProgress(ctx), m.Start())
}

func (s *scenario) pause(ctx context.Context, m *cluster.Member) error {
	return errors.Join(m.Pause(), s.waitProgress(ctx), m.Resume())
}

func (s *scenario) disconnect(ctx context.Context, m *cluster.Member) error {
	if err := s.Cut(ctx, m, cluster.Both); err != nil {
		return err
	}
	defer s.Heal()
	return s.waitProgress(ctx)
}

// outage pauses all members until the clients have lost their leases, and then kills one member.
func (s *scenario) outage(ctx context.Context, m *cluster.Member) error {
	forAll := func(action func(*cluster.Member) error) (err error) {
		for _, m := range s.Members {
			err = errors.Join(err, action(m))
		}
		return err
	}
	return errors.Join(forAll((*cluster.Member).Pause), cluster.Pause(ctx, ttl+ttl/2), forAll((*cluster.Member).Resume), s.kill(ctx, m))
}
