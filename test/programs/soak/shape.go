//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/concord-kv/concord/client"
)

// awaitShape waits until each member reports the planned shape and accepts a write, and the autopilot plans no
// change. It returns the status of one member.
func (c *testCluster) awaitShape(ctx context.Context) (status client.ClusterStatus, err error) {
	err = c.await(ctx, func(ctx context.Context) (err error) {
		for _, m := range c.members {
			if status, err = m.client.Load().ClusterStatus(ctx); err == nil {
				err = c.checkShape(&status)
			}
			if err == nil {
				err = c.writes.Put(ctx, m.client.Load())
			}
			if err != nil {
				return fmt.Errorf("no planned shape at %s: %w", m.Name, err)
			}
		}
		autopilot, err := c.members[0].client.Load().Autopilot(ctx)
		if err == nil && len(autopilot.Judgement) > 0 {
			return fmt.Errorf("the autopilot is not at rest: %q", autopilot.Judgement)
		}
		return err
	})
	return status, err
}

// checkShape returns the first difference between a status and the planned shape.
func (c *testCluster) checkShape(s *client.ClusterStatus) error {
	var names, votes []string
	for _, m := range s.Members {
		names = append(names, m.Name)
		if !m.Learner {
			votes = append(votes, m.Zone)
		}
	}
	slices.Sort(votes)
	switch {
	case !slices.Equal(names, memberNames):
		return fmt.Errorf("the members are %q, want %q", names, memberNames)
	case !slices.Equal(votes, voterZones):
		return fmt.Errorf("the voters are in the zones %q, want %q", votes, voterZones)
	case s.Health.Survives != len(voterZones)/2 || len(s.Alarms) > 0:
		return fmt.Errorf("the status is %q, with the alarms %v", s.Health.Summary, s.Alarms)
	}
	for i, got := range s.Members {
		want := c.members[i]
		switch {
		case !got.Answered || got.Unacknowledged:
			return fmt.Errorf("%s does not respond or does not acknowledge the log: %q", got.Name, s.Health.Notes)
		case got.Zone != want.zone || got.NeverVote != (want.zone == distantZone) || got.Demoted:
			return fmt.Errorf("%s has lost its settings: %+v", got.Name, got.Member)
		case !slices.Equal(got.PeerAddrs, []string{want.ip + ":2380"}) || !slices.Equal(got.ClientAddrs, []string{want.ClientAddr}):
			return fmt.Errorf("%s has the addresses %v and %v, want %s", got.Name, got.PeerAddrs, got.ClientAddrs, want.ip)
		case got.ID == s.Leader && got.Zone != leaderZone:
			return fmt.Errorf("the leader is %s, want one in zone %s", got.Name, leaderZone)
		}
	}
	return nil
}
