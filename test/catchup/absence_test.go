package catchup

import (
	"context"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
)

// addLearner adds a member as an operator of etcd does.
func (c *cluster) addLearner(leader *member) *member {
	c.t.Helper()
	m := c.newMember()
	c.waitFor("the addition", time.Minute, func(ctx context.Context) error {
		_, err := leader.Admin().AddMember(ctx, kv.Member{PeerAddrs: []string{m.addr}, Learner: true})
		return err
	})
	c.start(m, concord.JoinExisting())
	c.waitFor("the data", time.Minute, m.Ready)
	return m
}

func (c *cluster) addVoter(leader *member) *member {
	c.t.Helper()
	m := c.addLearner(leader)
	c.waitFor("the promotion", time.Minute, func(ctx context.Context) error { return leader.Admin().PromoteMember(ctx, m.Status().Member) })
	return m
}

func (c *cluster) remove(leader, m *member) {
	c.t.Helper()
	c.waitFor("the removal", time.Minute, func(ctx context.Context) error { return leader.Admin().RemoveMember(ctx, m.Status().Member) })
	c.kill(m)
}

var managed = []concord.Option{concord.OperatorManaged()}

// The returning member knows none of the running members, not even from its options.
func TestReturningMemberFollowsLeaderThatJoinedInItsAbsence(t *testing.T) {
	for _, name := range []string{"with a leader", "needed for the election"} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, 3, managed, func(t *testing.T, c *cluster, members []*member) {
				absent := members[2]
				c.kill(absent)
				leader, other := c.addVoter(members[0]), c.addVoter(members[0])
				c.moveLeader(leader)
				c.remove(leader, members[0])
				c.remove(leader, members[1])
				c.fill(leader, 100, 1)
				if name == "needed for the election" {
					c.kill(other)
					time.Sleep(time.Minute)
				}
				c.start(absent)
				c.waitCaughtUp(absent, leader, 20*time.Second)
			})
		})
	}
}

// The leadership never moves for a learner. The option JoinExisting makes a member managed.
func TestReturningLearnerFollowsLeaderThatJoinedInItsAbsence(t *testing.T) {
	for name, options := range map[string][]concord.Option{"all managed": managed, "only the leader managed": nil} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, 1, options, func(t *testing.T, c *cluster, members []*member) {
				absent := c.addLearner(members[0])
				c.kill(absent)
				leader := c.addVoter(members[0])
				c.moveLeader(leader)
				c.fill(leader, 100, 1)
				c.start(absent)
				c.waitCaughtUp(absent, leader, 20*time.Second)
			})
		})
	}
}

func TestReturningLearnerFollowsNewLeaderWithAutopilot(t *testing.T) {
	withCluster(t, 2, nil, func(t *testing.T, c *cluster, members []*member) {
		absent := c.newMember()
		c.start(absent, concord.Rejoin(), concord.NeverVote())
		c.waitFor("the data", time.Minute, absent.Ready)
		c.kill(absent)
		leader := c.newMember()
		c.start(leader, concord.Rejoin())
		c.moveLeader(leader)
		c.fill(leader, 100, 1)
		c.start(absent, concord.NeverVote())
		c.waitCaughtUp(absent, leader, 20*time.Second)
	})
}
