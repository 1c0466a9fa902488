package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// concordStore runs Concord with the limits of a standard installation.
type concordStore struct {
	members *members
	access  access // of all machines
	// workers run the machines in turn. Without workers, this process runs them.
	workers   []*workerProcess
	connected atomic.Int64
}

func (s *concordStore) start(ctx context.Context, c *members) error {
	s.members = c
	keyFile := c.settings.keyFile
	for _, m := range c.Members {
		m.Args = append(m.Args, "--env", "prod", "--dns-addr", "off", "--secret-file", keyFile("secret"),
			"--root-token-file", keyFile("root.token"), "--tls-cert", keyFile("server.pem"), "--tls-key", keyFile("server.key"))
		m.Args = append(m.Args, "--move-clients-within", "60s") // as in the systemd unit and the chart
		m.Args = append(m.Args, strings.Fields(c.settings.memberFlags)...)
		if c.settings.memoryLimit != "" {
			m.Args = append(m.Args, "--memory-limit", c.settings.memoryLimit)
		}
	}
	root, err := os.ReadFile(keyFile("root.token"))
	if err != nil {
		return err
	}
	c.token = strings.TrimSpace(string(root))
	if err := c.Connect(client.Config{TLS: c.tls, Token: c.token}); err != nil {
		return err
	}
	if err := c.Start(ctx); err != nil {
		return err
	}
	s.access = access{Endpoints: c.Endpoints(), TTL: c.settings.ttl}
	if s.access.Authority, err = os.ReadFile(keyFile("ca.pem")); err != nil {
		return err
	}
	s.access.Token, err = s.command(ctx, "token", "create", "--name", "fleet", "--allow", "readwrite",
		"--prefix", configPrefix, "--prefix", lockPrefix, "--prefix", service.Prefix)
	if err != nil {
		return err
	}
	for range c.settings.workers {
		worker, err := startWorker(&s.access, c.settings.clientLog)
		if err != nil {
			return err
		}
		s.workers = append(s.workers, worker)
	}
	return nil
}

// command runs the concord program with the root token. It returns the output also after a failure.
func (s *concordStore) command(ctx context.Context, args ...string) (string, error) {
	c := s.members
	cmd := exec.CommandContext(ctx, c.settings.Program, append(args, "--endpoints", strings.Join(c.Endpoints(), ","),
		"--tls-ca", c.settings.keyFile("ca.pem"), "--token-file", c.settings.keyFile("root.token"))...)
	output, err := cmd.Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("concord %s: %w: %.2000s%.2000s", args[0], err, output, failed.Stderr)
	}
	return strings.TrimSpace(string(output)), err
}

func (s *concordStore) awaitReady(ctx context.Context, m *cluster.Member) error {
	return s.members.WaitReady(ctx, m)
}

func (s *concordStore) stop(m *cluster.Member) error { return m.Terminate() }

func (s *concordStore) put(ctx context.Context, key, value string) error {
	_, err := kv.Put(ctx, s.members.Client, key, value)
	return err
}

// rollOut needs no number of machines, because 'concord apply' waits for all reports.
func (s *concordStore) rollOut(ctx context.Context, version, _ int) error {
	file := filepath.Join(s.members.dir, "app.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, "version: %d\n", version), 0o600); err != nil {
		return err
	}
	_, err := s.command(ctx, "apply", "-f", file, "--prefix", configPrefix, "--yes", "--wait", timeout.String())
	return err
}

func (s *concordStore) count(ctx context.Context) (census, error) {
	c := s.members.Client
	reports, reportsErr := c.Readers(ctx, configPrefix)
	instances, instancesErr := s.countKeys(ctx, service.Prefix)
	lockKeys, locksErr := s.countKeys(ctx, lockPrefix)
	return census{reports: len(reports), instances: instances, lockKeys: lockKeys}, errors.Join(reportsErr, instancesErr, locksErr)
}

func (s *concordStore) countKeys(ctx context.Context, prefix string) (int, error) {
	key := []byte(prefix)
	result, err := s.members.Client.Range(ctx, kv.Range{Key: key, End: kv.Prefix(key), CountOnly: true})
	return int(result.Count), err
}

func (s *concordStore) connect() (agent, error) {
	if len(s.workers) == 0 {
		return s.access.connect()
	}
	return s.workers[int(s.connected.Add(1))%len(s.workers)].connect()
}

// close ends the workers. The cluster owns the client of the operator.
func (s *concordStore) close() {
	for _, worker := range s.workers {
		worker.close()
	}
}

// concordAgent uses Concord's Go libraries.
type concordAgent struct {
	client *client.Client
	ttl    time.Duration
}

// appConfig is the configuration of the machines.
type appConfig struct {
	Version  int
	Settings map[string]string
}

func (a concordAgent) followConfig(ctx context.Context, seen func(version int)) error {
	binding, err := config.Bind(ctx, a.client, configPrefix, appConfig{})
	if err != nil {
		return err
	}
	defer binding.Close()
	if err := binding.Report("app"); err != nil {
		return err
	}
	for value, err := range binding.Changes(ctx) {
		if err != nil {
			return err
		}
		seen(value.Version)
	}
	return binding.Err()
}

// pausePerInstance lets a follower of 1,000 instances take one state per second. Each state is a
// list of all instances, and this one process builds those of all followers.
const pausePerInstance = time.Millisecond

func (a concordAgent) followService(ctx context.Context, name string, seen func(digest)) error {
	for state, err := range service.Watch(ctx, a.client, name) {
		if err != nil {
			return err
		}
		var sum digest
		for _, in := range state.Instances {
			sum += digestOf(in.ID)
		}
		seen(sum)
		_ = cluster.Pause(ctx, time.Duration(len(state.Instances))*pausePerInstance) // the watch ends with ctx
	}
	return nil
}

func (a concordAgent) holdLock(ctx context.Context, name string) error {
	lock, err := coord.Acquire(ctx, a.client, name, coord.TTL(a.ttl))
	if err != nil {
		return err
	}
	select {
	case <-lock.Context().Done():
		return context.Cause(lock.Context())
	case <-ctx.Done():
		return nil
	}
}

func (a concordAgent) register(ctx context.Context, in service.Instance) (func(context.Context) error, error) {
	registration, err := service.Register(ctx, a.client, in, service.TTL(a.ttl))
	if err != nil {
		return nil, err
	}
	return registration.Close, nil
}

func (a concordAgent) close() {
	_ = a.client.Close() // errors no longer matter after the measurement
}
