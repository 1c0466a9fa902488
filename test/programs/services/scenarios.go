//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// quorum is a test of a cluster that has lost its quorum. Each member must still answer DNS
// queries, and no service instance may disappear.
func (t *test) quorum(ctx context.Context) error {
	instances, err := t.startService(ctx, "web", 4)
	if err != nil {
		return err
	}
	// Wait until the members have written the commit index to disk. After a restart without a
	// quorum, a member applies its log only up to the stored commit index.
	if err := cluster.Pause(ctx, time.Second); err != nil {
		return err
	}
	want, expiry := answer{addrs: addrsOf(instances)}, t.ttl+crashMargin
	steps := []step{{"the leader responds after both followers were killed", func() error {
		leader, err := t.Leader(ctx)
		if err != nil {
			return err
		}
		t.killMembers(leader)
		return t.holdAnswer(ctx, "web", want, expiry)
	}}}
	for _, m := range t.Members {
		steps = append(steps, step{m.Name + " responds after kill -9 and a restart without other members", func() error {
			t.Kill()
			if err := m.Start(); err != nil {
				return err
			}
			return t.awaitAnswer(ctx, "web", want)
		}})
	}
	return runSteps(append(steps, step{"no instance disappears when the quorum returns", func() error {
		if err := t.Start(ctx); err != nil {
			return err
		}
		return errors.Join(cluster.Pause(ctx, cleanLimit), t.holdAnswer(ctx, "web", want, expiry))
	}})...)
}

// killMembers kills all members other than except.
func (t *test) killMembers(except *cluster.Member) {
	for _, m := range t.Members {
		if m != except {
			m.Kill()
		}
	}
}

// startMassFailure starts six instances of the service "web" and kills four of them. It waits until
// the members report a mass failure, which means that most instances have failed at once.
func (t *test) startMassFailure(ctx context.Context) (survivors []*instance, retained answer, _ error) {
	instances, err := t.startService(ctx, "web", 6)
	if err != nil {
		return nil, retained, err
	}
	retained = answer{addrsOf(instances), true}
	return instances[4:], retained, errors.Join(endAll(instances[:4], syscall.SIGKILL), t.awaitAnswer(ctx, "web", retained))
}

func (t *test) massFailure(ctx context.Context) error {
	var survivors, small []*instance
	var retained answer
	return runSteps(
		step{"the clean exit of five of six instances is no mass failure", func() error {
			instances, err := t.startService(ctx, "clean", 6)
			if err != nil {
				return err
			}
			return errors.Join(endAll(instances[1:], syscall.SIGTERM), t.awaitAnswer(ctx, "clean", answer{addrs: addrsOf(instances[:1])}))
		}},
		step{"after kill -9 of four of six instances, all members return the six instances with a mark", func() (err error) {
			if small, err = t.startService(ctx, "small", 4); err != nil {
				return err
			}
			err = endAll(small[1:], syscall.SIGKILL)
			if err == nil {
				survivors, retained, err = t.startMassFailure(ctx)
			}
			return err
		}},
		step{"kill -9 of three of four instances is no mass failure", func() error {
			return t.awaitAnswer(ctx, "small", answer{addrs: addrsOf(small[:1])})
		}},
		step{"the mass failure continues after kill -9 and a restart of the leader", func() error {
			if err := errors.Join(t.holdAnswer(ctx, "web", retained, time.Second), t.killLeader(ctx), t.Start(ctx)); err != nil {
				return err
			}
			return errors.Join(cluster.Pause(ctx, cleanLimit), t.holdAnswer(ctx, "web", retained, time.Second))
		}},
		step{"the mass failure ends when a third instance runs", func() error {
			in, err := t.startInstance("web", byCommand)
			if err != nil {
				return err
			}
			return t.awaitAnswer(ctx, "web", answer{addrs: addrsOf(append(survivors, in))})
		}},
	)
}

// retention kills most instances of a service at once. It checks that DNS keeps returning the
// killed instances for 5 minutes, and then drops them.
func (t *test) retention(ctx context.Context) error {
	const limit, early = 5 * time.Minute, 10 * time.Second
	survivors, retained, err := t.startMassFailure(ctx)
	if err != nil {
		return err
	}
	end := time.Now().Add(limit)
	return runSteps(
		step{"the members retain the instances until ten seconds before the limit", func() error {
			return t.holdAnswer(ctx, "web", retained, time.Until(end)-early)
		}},
		step{"after five minutes, the members return only the running instances", func() error {
			return errors.Join(cluster.Pause(ctx, time.Until(end)), t.checkAnswer(ctx, "web", answer{addrs: addrsOf(survivors)}))
		}},
	)
}

// healthChecks tests service instances that have a health check instead of a lease. It kills the
// leader, so the two remaining members must run the checks.
func (t *test) healthChecks(ctx context.Context) error {
	checks := []string{"tcp", "/health", "grpc"}
	var instances []*instance
	for i := range 2 * len(checks) {
		in, err := t.startInstance("db", byTest)
		if err != nil {
			return err
		}
		instances = append(instances, in)
		if _, err := cluster.Run("concord", "service", "register", "db", "--address", in.addr, "--port", strconv.Itoa(instancePort),
			"--check", checks[i%len(checks)], "--check-interval", "200ms"); err != nil {
			return err
		}
	}
	all, failing, stable := answer{addrs: addrsOf(instances)}, instances[:len(checks)], instances[len(checks):]
	return runSteps(
		step{fmt.Sprintf("six instances with the checks %v are up", checks), func() error { return t.awaitUp(ctx, "db", instances) }},
		step{"the instances remain after kill -9 of the leader", func() error {
			return errors.Join(t.killLeader(ctx), t.holdAnswer(ctx, "db", all, time.Second))
		}},
		step{"the two other members remove one killed instance per type of check", func() error {
			return errors.Join(endAll(failing, syscall.SIGKILL), t.awaitAnswer(ctx, "db", answer{addrs: addrsOf(stable)}))
		}},
		step{"the two other members return the instances after their restart", func() error {
			for _, in := range failing {
				if err := t.startProcess(in, "db", ""); err != nil {
					return err
				}
			}
			return t.awaitUp(ctx, "db", instances)
		}},
		step{"the instances remain after the restart of the member", func() error {
			return errors.Join(t.Start(ctx), cluster.Pause(ctx, cleanLimit), t.holdAnswer(ctx, "db", all, time.Second))
		}},
	)
}

// awaitUp waits until all instances have the state service.Up. A DNS query cannot prove this,
// because DNS returns instances with an unknown state if no instance is up.
func (t *test) awaitUp(ctx context.Context, name string, instances []*instance) error {
	err := cluster.Retry(ctx, patience, func(ctx context.Context) error {
		s, err := service.Lookup(ctx, t.Client, name)
		if err == nil && slices.ContainsFunc(s.Instances, func(in service.Instance) bool { return in.State != service.Up }) {
			err = fmt.Errorf("not all service instances have the state up: %+v", s.Instances)
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.awaitAnswer(ctx, name, answer{addrs: addrsOf(instances)})
}
