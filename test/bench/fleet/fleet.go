package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// digest identifies a set of instances. It is the sum of the digests of their IDs.
type digest uint64

func digestOf(id string) digest {
	hash := fnv.New64a()          // without a seed, so that all processes agree
	_, _ = hash.Write([]byte(id)) // never fails
	// Sums of plain FNV hashes often agree for IDs that differ only in their last character.
	return digest(rand.NewPCG(hash.Sum64(), hash.Sum64()).Uint64())
}

// machine is one simulated machine.
type machine struct {
	number int

	// Owned by the current phase.
	agent      agent
	instance   service.Instance
	deregister func(context.Context) error

	// Written by the agent.
	version  atomic.Int64  // of the configuration
	followed atomic.Uint64 // digest of the followed service
}

// fleet contains the machines, and records their failures.
type fleet struct {
	plan     plan
	machines []*machine
	tasks    sync.WaitGroup // of the machines; they end with the context of start

	mu       sync.Mutex
	failures []error
}

func newFleet(p plan) *fleet {
	f := &fleet{plan: p}
	for number := range p.machines {
		f.machines = append(f.machines, &machine{number: number})
	}
	return f
}

// start starts one machine per interval. The machines run until ctx ends.
func (f *fleet) start(ctx context.Context, s store, interval time.Duration) error {
	return paced(ctx, f.machines, interval, func(m *machine) (err error) {
		if m.agent, err = s.connect(); err != nil {
			return err
		}
		f.runTask(ctx, m, "follow the configuration", func() error {
			return m.agent.followConfig(ctx, func(version int) { m.version.Store(int64(version)) })
		})
		f.runTask(ctx, m, "wait for a lock or hold it", func() error { return m.agent.holdLock(ctx, f.plan.lock(m.number)) })
		return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
			err := m.register(ctx, f.plan.instance(m.number, 1))
			if err != nil {
				f.addFailure(fmt.Errorf("machine %d: register: %w", m.number, err))
			}
			return err
		})
	})
}

// follow lets one machine per interval follow its service until ctx ends. It is separate from
// start, because this process cannot deliver the start of a whole fleet to all followers in time.
func (f *fleet) follow(ctx context.Context, interval time.Duration) error {
	return paced(ctx, f.machines, interval, func(m *machine) error {
		f.runTask(ctx, m, "follow a service", func() error {
			return m.agent.followService(ctx, f.plan.followed(m.number), func(d digest) { m.followed.Store(uint64(d)) })
		})
		return nil
	})
}

// runTask runs a task in the background. The task has failed if it returns before ctx ends. It then
// starts again, as a real machine would, so that a recovery includes that work.
func (f *fleet) runTask(ctx context.Context, m *machine, name string, task func() error) {
	f.tasks.Go(func() {
		for {
			err := cmp.Or(task(), errors.New("ended without an error"))
			if ctx.Err() != nil {
				return
			}
			f.addFailure(fmt.Errorf("machine %d: %s: %w", m.number, name, err))
			if cluster.Pause(ctx, time.Second) != nil {
				return
			}
		}
	})
}

func (f *fleet) addFailure(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failures = append(f.failures, err)
}

// takeFailures returns an error if tasks have failed since the last call.
func (f *fleet) takeFailures() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	failures := f.failures
	f.failures = nil
	if len(failures) == 0 {
		return nil
	}
	return fmt.Errorf("%d failures, of which the first is: %w", len(failures), failures[0])
}

func (m *machine) register(ctx context.Context, in service.Instance) (err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	m.instance = in
	m.deregister, err = m.agent.register(ctx, in)
	return err
}

// deploy replaces instances of the large service. Each new instance precedes the removal of the
// old one.
func (f *fleet) deploy(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return paced(ctx, f.machines[:f.plan.replaced()], replacementTime, func(m *machine) error {
		deregisterOld := m.deregister
		if err := m.register(ctx, f.plan.instance(m.number, 2)); err != nil {
			return err
		}
		return deregisterOld(ctx)
	})
}

// paced starts work for one machine per interval, and waits for all of them. While the work of 50
// machines is unfinished, it starts no more.
func paced(ctx context.Context, machines []*machine, interval time.Duration, work func(*machine) error) error {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	unfinished := make(chan struct{}, 50)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var group sync.WaitGroup
	for _, m := range machines {
		<-ticker.C
		unfinished <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		group.Go(func() {
			if err := work(m); err != nil {
				cancel(fmt.Errorf("machine %d: %w", m.number, err))
			}
			<-unfinished
		})
	}
	group.Wait()
	return context.Cause(ctx)
}

// awaitVersion waits until all machines use a version of the configuration.
func (f *fleet) awaitVersion(ctx context.Context, version int) error {
	return f.await(ctx, "an old configuration", func(m *machine) bool { return m.version.Load() == int64(version) })
}

// awaitServices waits until each machine knows exactly the instances of the service that it
// follows.
func (f *fleet) awaitServices(ctx context.Context) error {
	registered := map[string]digest{}
	for _, m := range f.machines {
		registered[m.instance.Service] += digestOf(m.instance.ID)
	}
	want := make([]digest, len(f.machines))
	for number := range want {
		want[number] = registered[f.plan.followed(number)]
	}
	return f.await(ctx, "wrong instances", func(m *machine) bool { return digest(m.followed.Load()) == want[m.number] })
}

func (f *fleet) await(ctx context.Context, problem string, isCurrent func(*machine) bool) error {
	return cluster.Retry(ctx, timeout, func(context.Context) error {
		behind := 0
		for _, m := range f.machines {
			if !isCurrent(m) {
				behind++
			}
		}
		if behind > 0 {
			return fmt.Errorf("%d machines have %s", behind, problem)
		}
		return nil
	})
}

// close closes the clients, and waits for the tasks. The context of start must have ended.
func (f *fleet) close() {
	var closing sync.WaitGroup
	for _, m := range f.machines {
		if m.agent != nil {
			closing.Go(m.agent.close)
		}
	}
	closing.Wait()
	f.tasks.Wait()
}
