package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	reportPrefix = "reports/"
	etcdUser     = "fleet"
	etcdPassword = "benchmark"
)

// etcdStore runs etcd with one user for all machines.
type etcdStore struct {
	program string
	members *members
	root    *clientv3.Client
}

func (s *etcdStore) start(ctx context.Context, c *members) error {
	s.members = c
	keyFile := c.settings.keyFile
	for _, m := range c.Members {
		m.Program = s.program
		// Like Concord's token, a JWT survives the restart of a member. Concord's token needs no
		// password hash, so etcd gets the cheapest one.
		m.Args = append(c.EtcdArgs(m, "https", "https"), "--peer-auto-tls", "--enable-pprof",
			"--cert-file", keyFile("server.pem"), "--key-file", keyFile("server.key"),
			"--auth-token", "jwt,sign-method=HS256,ttl=24h,priv-key="+keyFile("secret"), "--bcrypt-cost", "4")
	}
	if err := c.Launch(); err != nil {
		return err
	}
	if err := s.enableAuth(ctx); err != nil {
		return fmt.Errorf("enable authentication: %w", err)
	}
	var err error
	s.root, err = s.newClient("root", c.Endpoints()...)
	return err
}

// newClient logs in, unless user is empty. etcd's client spreads its calls over all endpoints.
func (s *etcdStore) newClient(user string, endpoints ...string) (*clientv3.Client, error) {
	config := clientv3.Config{Endpoints: endpoints, TLS: s.members.tls.Clone(), DialTimeout: 30 * time.Second, Logger: zap.NewNop()}
	if user != "" {
		config.Username, config.Password = user, etcdPassword
	}
	return clientv3.New(config)
}

func (s *etcdStore) enableAuth(ctx context.Context) error {
	c, err := s.newClient("", s.members.Endpoints()...)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := awaitRead(ctx, c); err != nil {
		return err
	}
	for _, name := range []string{"root", etcdUser} {
		_, roleErr := c.RoleAdd(ctx, name)
		_, userErr := c.UserAdd(ctx, name, etcdPassword)
		_, grantErr := c.UserGrantRole(ctx, name, name)
		if err := errors.Join(roleErr, userErr, grantErr); err != nil {
			return err
		}
	}
	for _, prefix := range []string{configPrefix, reportPrefix, lockPrefix, service.Prefix} {
		end := clientv3.GetPrefixRangeEnd(prefix)
		if _, err := c.RoleGrantPermission(ctx, etcdUser, prefix, end, clientv3.PermissionType(clientv3.PermReadWrite)); err != nil {
			return err
		}
	}
	_, err = c.AuthEnable(ctx)
	return err
}

func awaitRead(ctx context.Context, c *clientv3.Client) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		_, err := c.Get(ctx, versionKey)
		return err
	})
}

func (s *etcdStore) awaitReady(ctx context.Context, m *cluster.Member) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		direct, err := s.newClient("root", m.ClientAddr)
		if err != nil {
			return err
		}
		defer direct.Close()
		return awaitRead(ctx, direct)
	})
}

func (s *etcdStore) stop(m *cluster.Member) error {
	err := m.Terminate()
	// After a clean stop, etcd ends itself with the signal that it has received.
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Sys().(syscall.WaitStatus).Signal() == syscall.SIGTERM {
		return nil
	}
	return err
}

func (s *etcdStore) put(ctx context.Context, key, value string) error {
	_, err := s.root.Put(ctx, key, value)
	return err
}

func (s *etcdStore) rollOut(ctx context.Context, version, machines int) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	want := strconv.Itoa(version)
	written, err := s.root.Put(ctx, versionKey, want)
	if err != nil {
		return err
	}
	accepted := map[string]bool{}
	for response := range s.root.Watch(ctx, reportPrefix, clientv3.WithPrefix(), clientv3.WithRev(written.Header.Revision)) {
		if err := response.Err(); err != nil {
			return fmt.Errorf("watch the reports: %w", err)
		}
		for _, event := range response.Events {
			if string(event.Kv.Value) == want {
				accepted[string(event.Kv.Key)] = true
			}
		}
		if len(accepted) == machines {
			return nil
		}
	}
	return fmt.Errorf("only %d machines have reported the change", len(accepted))
}

func (s *etcdStore) count(ctx context.Context) (census, error) {
	reports, reportsErr := s.countKeys(ctx, reportPrefix)
	instances, instancesErr := s.countKeys(ctx, service.Prefix)
	lockKeys, locksErr := s.countKeys(ctx, lockPrefix)
	return census{reports: reports, instances: instances, lockKeys: lockKeys}, errors.Join(reportsErr, instancesErr, locksErr)
}

func (s *etcdStore) countKeys(ctx context.Context, prefix string) (int, error) {
	response, err := s.root.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return 0, err
	}
	return int(response.Count), nil
}

func (s *etcdStore) connect() (agent, error) {
	c, err := s.newClient(etcdUser, s.members.Endpoints()...)
	if err != nil {
		return nil, err
	}
	return etcdAgent{client: c, ttl: s.members.settings.ttl}, nil
}

func (s *etcdStore) close() {
	if s.root != nil {
		_ = s.root.Close() // errors no longer matter after the measurement
	}
}
