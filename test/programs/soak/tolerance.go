//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/concord-kv/concord/client"
)

// role describes one member of the cluster. Its field "failed" is based on the faults that the test
// has injected.
type role struct {
	name, zone    string
	voter, failed bool
}

func (r role) String() string {
	return fmt.Sprintf("%s (voter %t, failed %t)", r.name, r.voter, r.failed)
}

// checkClaims requests the cluster status from all running members, and compares it with the true
// state of the cluster. It returns the true state.
//
// The set of failed members does not change during the call. However, the autopilot can replace a
// failed voter, which can only raise the failure tolerance. checkClaims therefore reads the member
// list after it has received the responses, so that it never rejects a status that was true when it
// was sent.
func (c *testCluster) checkClaims(ctx context.Context, f *fault) ([]role, error) {
	claims := make([]*client.ClusterStatus, len(c.members))
	var requests sync.WaitGroup
	for i, m := range c.members {
		if m.Process == nil || m.paused {
			continue
		}
		requests.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, 2*electionTimeout)
			defer cancel()
			if s, err := m.client.Load().ClusterStatus(ctx); err == nil { // a failed request has no status to check
				claims[i] = &s
			}
		})
	}
	requests.Wait()
	members, err := c.trueState(ctx, f)
	if err != nil {
		return nil, fmt.Errorf("read the member list: %w", err)
	}
	for i, s := range claims {
		if s == nil {
			continue
		}
		if err := checkClaim(s, members); err != nil {
			return nil, fmt.Errorf("%s %w; the members are %v", c.members[i].Name, err, members)
		}
		c.claims++
		if tolerance(members, "") < 1 {
			c.claimsAtRisk++
		}
	}
	return members, nil
}

// trueState returns the actual state of each member. It combines the test's list of failed members
// with the member list, which it reads linearizably through a working member.
func (c *testCluster) trueState(ctx context.Context, f *fault) (members []role, err error) {
	source := c.members[slices.IndexFunc(c.members, func(m *member) bool { return !slices.Contains(f.victims, m) })]
	err = c.await(ctx, func(ctx context.Context) error {
		list, err := source.client.Load().ClusterMembers(ctx)
		members = nil
		for _, m := range list {
			members = append(members, role{name: m.Name, zone: m.Zone, voter: !m.Learner, failed: slices.Contains(f.failed, m.ID.String())})
		}
		return err
	})
	return members, err
}

// checkClaim returns an error if a status overstates how many failures the cluster survives. It
// also returns an error if the status wrongly claims that the cluster survives the loss of any one
// zone.
func checkClaim(s *client.ClusterStatus, members []role) error {
	if have := tolerance(members, ""); s.Health.Survives > have {
		return fmt.Errorf("claims %q, but the tolerance is %d", s.Health.Summary, have)
	}
	if s.Zones == nil || s.Zones.Summary == "" || slices.ContainsFunc(s.Zones.List, func(z client.ClusterZone) bool { return z.Critical }) {
		return nil
	}
	for _, zone := range voterZones {
		if tolerance(members, zone) < 0 {
			return fmt.Errorf("claims %q (%s), but the cluster needs zone %s", s.Zones.Summary, s.Health.Summary, zone)
		}
	}
	return nil
}

// tolerance returns how many more voters can fail without a loss of the quorum. The result is
// negative if the quorum is already lost.
func tolerance(members []role, lost string) int {
	voters, up := 0, 0
	for _, m := range members {
		if !m.voter {
			continue
		}
		voters++
		// The parameter "lost" can name a zone whose voters all count as failed.
		if !m.failed && (lost == "" || m.zone != lost) {
			up++
		}
	}
	return up - (voters/2 + 1)
}
