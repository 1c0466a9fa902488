package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
)

// testLevels upgrades the clusters that 0.8.0 forms at feature level 1, and clusters with an absent
// voter.
func (t *upgradeTest) testLevels(ctx context.Context) error {
	if err := t.testMachines(ctx); err != nil {
		return err
	}
	if err := t.rollWithAbsentVoter(ctx, "absent"); err != nil {
		return err
	}
	if err := t.rollEtcd(ctx); err != nil {
		return err
	}
	low := *t
	low.flags = []string{"--no-history"}
	err := low.withCluster(ctx, "level-1", []string{t.released, t.released, t.released}, func(ctx context.Context) error {
		return low.checkRaise(ctx, low.roll)
	})
	if err != nil {
		return err
	}
	return low.rollWithAbsentVoter(ctx, "absent-at-level-1")
}

// checkRaise checks that an upgrade raises the feature level from 1 to 5, and leaves the history
// off.
func (t *upgradeTest) checkRaise(ctx context.Context, upgrade func(context.Context) error) error {
	if err := t.checkLevel(ctx, "1"); err != nil {
		return err
	}
	if err := upgrade(ctx); err != nil {
		return err
	}
	if out, err := t.concord(ctx, "", "cluster history"); !strings.HasPrefix(out, "The history is off") {
		return errors.Join(err, fmt.Errorf("the history after the upgrade: %q, want it off", out))
	}
	return t.checkLevel(ctx, "5")
}

func (t *upgradeTest) checkLevel(ctx context.Context, want string) error {
	out, err := t.concord(ctx, "", "cluster level -o value")
	if got := strings.TrimSpace(out); got != want {
		return errors.Join(err, fmt.Errorf("the cluster %s has the feature level %q, want %s", t.name, got, want))
	}
	fmt.Printf("the cluster %s has the feature level %s\n", t.name, want)
	return nil
}

// rollEtcd upgrades, downgrades and upgrades members that 'concord etcd' has started.
func (t *upgradeTest) rollEtcd(ctx context.Context) error {
	if err := t.newCluster("etcd", 3); err != nil {
		return err
	}
	defer t.Close()
	for _, m := range t.Members {
		m.Args = append([]string{"etcd"}, t.EtcdArgs(m, "http", "http")...)
	}
	if err := t.Start(ctx); err != nil {
		return err
	}
	return t.whileWriting(ctx, func(ctx context.Context) error { return t.checkRaise(ctx, t.roundTrip) })
}

// rollWithAbsentVoter upgrades, downgrades and upgrades four of five voters while clients write.
// The fifth returns afterwards, still with the released program.
func (t *upgradeTest) rollWithAbsentVoter(ctx context.Context, name string) error {
	if err := t.newCluster(name, 5); err != nil {
		return err
	}
	defer t.Close()
	if err := t.Start(ctx); err != nil {
		return err
	}
	absent := t.Members[4]
	absent.Kill()
	return t.whileWriting(ctx, func(ctx context.Context) error {
		for _, program := range []string{t.Program, t.released, t.Program} {
			for _, m := range t.Others(absent) {
				if err := errors.Join(restart(m, program), t.WaitReady(ctx, m)); err != nil {
					return fmt.Errorf("start %s with %s: %w", m.Name, filepath.Base(program), err)
				}
			}
		}
		return errors.Join(t.Start(ctx), t.checkLevel(ctx, "5"))
	})
}
