package main

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// growToThree starts the stopped members, and waits until all three members are voters and accept
// writes.
func (b *benchmark) growToThree(ctx context.Context) error {
	if err := b.Launch(); err != nil {
		return err
	}
	for _, m := range b.Members {
		if err := b.awaitWrite(ctx, m); err != nil {
			return err
		}
	}
	return cluster.Retry(ctx, stepTimeout, func(ctx context.Context) error {
		members, err := b.Client.Members(ctx)
		for _, m := range members {
			if m.Learner {
				return fmt.Errorf("%s is a learner", m.Name)
			}
		}
		return err
	})
}

func (b *benchmark) restartFollower(ctx context.Context) error {
	_, follower, err := b.roles(ctx)
	if err != nil {
		return err
	}
	follower.Kill()
	return b.growToThree(ctx)
}

func (b *benchmark) restartLeader(ctx context.Context) error {
	leader, _, err := b.roles(ctx)
	if err != nil {
		return err
	}
	leader.Kill()
	return b.growToThree(ctx)
}

func (b *benchmark) transferLeadership(ctx context.Context) error {
	_, follower, err := b.roles(ctx)
	if err != nil {
		return err
	}
	_, err = b.Client.ClusterMoveLeader(ctx, follower.Name)
	return err
}

// checkAndRemoveFollower runs b.check, and then destroys one follower and removes it from the
// cluster. This frees memory and disk space for a new member.
func (b *benchmark) checkAndRemoveFollower(ctx context.Context) error {
	if err := b.check(ctx); err != nil {
		return err
	}
	leader, follower, err := b.roles(ctx)
	if err != nil {
		return err
	}
	if err := b.destroy(follower); err != nil {
		return err
	}
	_, err = b.direct[leader].ClusterRemove(ctx, follower.Name)
	return err
}

func (b *benchmark) backupFile() string { return filepath.Join(b.Dir, "backup") }

func (b *benchmark) createBackup(ctx context.Context) error {
	leader, _, err := b.roles(ctx)
	if err != nil {
		return err
	}
	b.inBackup = b.writes.Clone()
	return b.command(ctx, "backup", "create", b.backupFile(), "--endpoints", leader.ClientAddr)
}

func (b *benchmark) checkAndDestroy(ctx context.Context) error {
	if err := b.check(ctx); err != nil {
		return err
	}
	for _, m := range b.Members {
		if err := b.destroy(m); err != nil {
			return err
		}
	}
	return nil
}

func (b *benchmark) restore(ctx context.Context) error {
	first := b.Members[0]
	b.writes = b.inBackup
	if err := b.command(ctx, "backup", "restore", b.backupFile(), "--name", first.Name, "--data-dir", first.DataDir); err != nil {
		return err
	}
	if err := first.Start(); err != nil {
		return err
	}
	return b.awaitWrite(ctx, first)
}
