//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// memberFailure makes one member fail, and returns the function that repairs it.
type memberFailure func(context.Context, *trial, *cluster.Member) (repair func() error, err error)

func killMember(_ context.Context, _ *trial, m *cluster.Member) (func() error, error) {
	m.Kill()
	return m.Start, nil
}

func pauseMember(_ context.Context, _ *trial, m *cluster.Member) (func() error, error) {
	return m.Resume, m.Pause()
}

func cutMemberOff(ctx context.Context, t *trial, m *cluster.Member) (func() error, error) {
	repair := func() error {
		t.Heal()
		return nil
	}
	return repair, t.Cut(ctx, m, cluster.Both)
}

// seriesRows returns the rules for three failures of members, one TTL apart.
func seriesRows() []row {
	series := func(name string, fail memberFailure) row {
		return row{
			title:  fmt.Sprintf("three members are %s in a row: a lock stays held", name),
			action: "lock", ttl: defaultTTL, members: 3, withPeerProxy: true,
			steps: []step{start, prints("held"), keepsKey(failInTurn(fail)), printed("lost", 0)},
		}
	}
	return []row{series("killed", killMember), series("paused", pauseMember), series("cut off", cutMemberOff)}
}

// failInTurn lets the members fail in the order in which a client uses them. Each failure outlasts
// the deadline of a holder that stays at its member.
func failInTurn(fail memberFailure) step {
	return func(ctx context.Context, t *trial) error {
		for _, m := range t.Members {
			next := time.Now().Add(t.ttl)
			repair, err := fail(ctx, t, m)
			if err != nil {
				return err
			}
			if err := errors.Join(cluster.Pause(ctx, t.ttl*4/5), repair(), t.WaitReady(ctx, m)); err != nil {
				return err
			}
			if err := cluster.Pause(ctx, time.Until(next)); err != nil {
				return err
			}
		}
		return nil
	}
}
