//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/client"
)

// awaitShape waits until the cluster is healthy and has settled on the expected voters and
// learners. The result "last" describes the last problem seen while waiting.
func (c *testCluster) awaitShape(ctx context.Context) (status client.ClusterStatus, last string, err error) {
	err = c.await(ctx, func(ctx context.Context) (err error) {
		if status, err = c.checkMembers(ctx); err != nil {
			last = err.Error()
		}
		return err
	})
	return status, last, err
}

func (c *testCluster) checkMembers(ctx context.Context) (client.ClusterStatus, error) {
	all := make([]client.ClusterStatus, len(c.members))
	autopilot, err := c.members[0].client.Load().Autopilot(ctx)
	if err != nil {
		return all[0], fmt.Errorf("request the status of the autopilot: %w", err)
	}
	barred := len(autopilot.Judgement) == 1 && isLongPause(autopilot.Judgement[0])
	if len(autopilot.Judgement) > 0 && !barred {
		return all[0], fmt.Errorf("the autopilot is not at rest: %q", autopilot.Judgement)
	}
	var requests errgroup.Group
	for i, m := range c.members {
		requests.Go(func() (err error) {
			if all[i], err = m.client.Load().ClusterStatus(ctx); err == nil {
				err = c.checkShape(&all[i], barred)
			}
			if err == nil {
				err = c.writes.Put(ctx, m.client.Load())
			}
			if err != nil {
				return fmt.Errorf("no planned shape at %s: %w", m.Name, err)
			}
			return nil
		})
	}
	err = requests.Wait()
	return all[0], err
}

// isLongPause reports whether the autopilot's status message announces a leadership transfer that
// is too far off for the test to wait for.
func isLongPause(judgement string) bool {
	// Extract the waiting time that is left. A voter that has often failed as leader must wait
	// before the leadership is transferred to it again.
	_, left, _ := strings.Cut(judgement, "must wait for another ")
	pause, _ := time.ParseDuration(left)
	onlyVoterKnows := strings.Contains(judgement, "recently given up")
	return pause > timeout/2 || onlyVoterKnows
}

// checkShape returns an error unless the status s shows a healthy cluster with the expected members
// (memberNames), and with voters in the expected zones (voterZones).
func (c *testCluster) checkShape(s *client.ClusterStatus, anyLeader bool) error {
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
		case !got.Connected || got.Unacknowledged: // on a busy machine, a report can miss the time limit of the status
			return fmt.Errorf("%s does not acknowledge the log: %q", got.Name, s.Health.Notes)
		case got.Zone != want.zone || got.NeverVote != (want.zone == distantZone) || got.Demoted:
			return fmt.Errorf("%s has lost its settings: %+v", got.Name, got.Member)
		case !slices.Equal(got.PeerAddrs, []string{want.ip + ":2380"}) || !slices.Equal(got.ClientAddrs, []string{want.ClientAddr}):
			return fmt.Errorf("%s has the addresses %v and %v, want %s", got.Name, got.PeerAddrs, got.ClientAddrs, want.ip)
		case got.ID == s.Leader && got.Zone != leaderZone && !anyLeader:
			return fmt.Errorf("the leader is %s, want one in zone %s", got.Name, leaderZone)
		}
	}
	return nil
}
