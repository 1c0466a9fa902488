package main

import (
	"context"

	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// store is Concord or etcd, as an operator uses it.
type store interface {
	// start starts the three members of c with TLS, and creates the credential of the machines.
	start(ctx context.Context, c *members) error
	// awaitReady waits until a member serves linearizable reads.
	awaitReady(ctx context.Context, m *cluster.Member) error
	// stop stops a member with SIGTERM.
	stop(m *cluster.Member) error
	put(ctx context.Context, key, value string) error
	// rollOut changes the version of the configuration, and waits until all machines report it.
	rollOut(ctx context.Context, version, machines int) error
	// count returns what the machines have stored.
	count(ctx context.Context) (census, error)
	// connect returns a new client for one machine. It is safe for concurrent use.
	connect() (agent, error)
	close()
}

// census contains numbers that must each equal the number of machines.
type census struct {
	reports   int
	instances int
	lockKeys  int
}

// agent is the client of one machine. Its methods are safe for concurrent use.
type agent interface {
	// followConfig passes each version of the configuration to seen, and reports it to the store.
	// It returns when ctx ends or after a failure, as followService and holdLock do.
	followConfig(ctx context.Context, seen func(version int)) error
	// followService passes the digest of each state of a service to seen.
	followService(ctx context.Context, name string, seen func(digest)) error
	// holdLock waits for a lock, and never releases it.
	holdLock(ctx context.Context, name string) error
	// register keeps an instance registered until deregister is called, or the agent is closed.
	register(ctx context.Context, in service.Instance) (deregister func(context.Context) error, err error)
	close()
}
