//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	// faultInstances is the number of service instances in the fault test. It is large enough that
	// no majority of them fails within 10 s, which would make Concord keep the crashed instances in
	// DNS.
	faultInstances = 12
	queryInterval  = 5 * time.Millisecond
)

// faults is a test that stops members and service instances concurrently, and sends DNS queries to
// each member. At the end, it checks each response against the periods in which the instances were
// running.
func (t *test) faults(ctx context.Context) error {
	fmt.Printf("seed %d, %d instances with a TTL of %v, faults for %v\n", t.seed, faultInstances, t.ttl, t.duration)
	running, err := t.startService(ctx, "web", faultInstances)
	if err != nil {
		return err
	}
	h := &history{ttl: t.ttl}
	observing, stopObserving := context.WithCancel(ctx)
	var observers sync.WaitGroup
	for i, server := range memberAddrs(dnsPort) {
		observers.Go(func() { h.samples[i] = observe(observing, server) })
	}
	end := time.Now().Add(t.duration)
	injectors, injecting := errgroup.WithContext(ctx)
	injectors.Go(func() error { return t.stopMembers(injecting, end, h) })
	injectors.Go(func() error { return t.replaceInstances(injecting, end, running) })
	if err = injectors.Wait(); err == nil {
		err = t.awaitAnswer(ctx, "web", answer{addrs: addrsOf(running)})
	}
	stopObserving()
	observers.Wait()
	h.instances = t.instances
	result := h.check()
	result.print(h)
	return errors.Join(err, firstErrors(result.outdated), firstErrors(result.missing), firstErrors(result.failed))
}

// observe queries one member until ctx ends.
func observe(ctx context.Context, server string) (samples []sample) {
	for cluster.Pause(ctx, queryInterval) == nil {
		s := sample{period: period{from: time.Now()}}
		s.answer, s.err = query(context.WithoutCancel(ctx), server, "web")
		s.to = time.Now()
		if len(samples) > 0 && slices.Equal(s.addrs, samples[len(samples)-1].addrs) {
			s.addrs = samples[len(samples)-1].addrs // saves memory in a long run
		}
		samples = append(samples, s)
	}
	return samples
}

// between returns a random duration from low to high.
func between(rng *rand.Rand, low, high time.Duration) time.Duration {
	return low + time.Duration(rng.Int64N(int64(high-low)))
}

// replaceInstances replaces service instances, one at a time, until the given end time.
func (t *test) replaceInstances(ctx context.Context, end time.Time, running []*instance) error {
	rng := rand.New(rand.NewPCG(t.seed, 1))
	for time.Now().Before(end) {
		// There are four cases: two signals that stop a service instance, times two ways to
		// register it.
		for _, kind := range rng.Perm(4) {
			if err := cluster.Pause(ctx, between(rng, 500*time.Millisecond, time.Second)); err != nil {
				return err
			}
			i := 2*rng.IntN(len(running)/2) + kind%2 // startService alternates the registrars
			if err := running[i].end([]syscall.Signal{syscall.SIGKILL, syscall.SIGTERM}[kind/2]); err != nil {
				return err
			}
			in, err := t.startInstance("web", running[i].registrar)
			if err != nil {
				return err
			}
			running[i] = in
			if err := awaitRegistered(ctx, in); err != nil {
				return err
			}
		}
	}
	return nil
}

// awaitRegistered waits until the DNS response of at least one member contains the instance.
func awaitRegistered(ctx context.Context, in *instance) error {
	return cluster.Retry(ctx, patience, func(ctx context.Context) error {
		for _, server := range memberAddrs(dnsPort) {
			ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond) // the member can be suspended
			got, _ := query(ctx, server, "web")
			cancel()
			if slices.Contains(got.addrs, in.addr) {
				return nil
			}
		}
		return fmt.Errorf("no member returns the new instance %s: %s", in.addr, strings.TrimSpace(in.Output()))
	})
}

// stopMembers stops one member after another until the given end time. It sends SIGKILL, SIGSTOP or
// SIGTERM to the leader or to a follower. Each series of six faults covers all six combinations.
func (t *test) stopMembers(ctx context.Context, end time.Time, h *history) error {
	rng := rand.New(rand.NewPCG(t.seed, 2))
	for {
		for _, kind := range rng.Perm(6) {
			if err := cluster.Pause(ctx, between(rng, time.Second, 3*time.Second)); err != nil || time.Now().After(end) {
				return err
			}
			leader, err := t.Leader(ctx)
			if err != nil {
				return err
			}
			f := fault{member: slices.Index(t.Members, leader), signal: []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP, syscall.SIGTERM}[kind/2]}
			f.leader = kind%2 == 0
			if !f.leader {
				f.member = (f.member + 1 + rng.IntN(memberCount-1)) % memberCount
			}
			err = t.inject(ctx, &f, between(rng, time.Second, t.ttl+2*time.Second))
			h.faults = append(h.faults, f)
			if err != nil {
				return fmt.Errorf("%v: %w", f, err)
			}
		}
	}
}

// inject stops a member for at least the given duration. It stores the fault's timestamps in f.
func (t *test) inject(ctx context.Context, f *fault, duration time.Duration) (err error) {
	m := t.Members[f.member]
	f.began = time.Now()
	defer func() {
		f.current = time.Now()
		if f.resumed.IsZero() { // an error has prevented the restart
			f.resumed = f.current
		}
	}()
	switch f.signal {
	case syscall.SIGKILL:
		m.Kill()
	case syscall.SIGTERM:
		err = m.Terminate()
	default:
		err = m.Pause()
	}
	f.elected = f.began
	if err == nil && f.leader {
		_, err = cluster.Leader(ctx, t.Client, patience, t.Others(m))
		f.elected = time.Now()
	}
	if err := errors.Join(err, cluster.Pause(ctx, time.Until(f.began.Add(duration)))); err != nil {
		return err
	}
	f.resumed = time.Now()
	if f.signal == syscall.SIGSTOP {
		err = m.Resume()
	} else {
		err = m.Start()
	}
	if err == nil {
		err = t.WaitReady(ctx, m)
	}
	return err
}
