package autopilot

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

// randomCluster is a cluster whose members stop, return with or without their data, or
// join, in steps of half a second. The leader never stops.
type randomCluster struct {
	t      *testing.T
	rng    *rand.Rand
	view   View
	lastID kv.MemberID
}

func (c *randomCluster) member(id kv.MemberID) *Member {
	i := slices.IndexFunc(c.view.Members, func(m Member) bool { return m.ID == id })
	return &c.view.Members[i]
}

func (c *randomCluster) join(name string) {
	c.lastID++
	c.view.Members = append(c.view.Members, Member{
		Member: kv.Member{ID: c.lastID, Name: name, PeerAddrs: []string{name}, Learner: true}, Lag: 1 + c.rng.Uint64N(9),
	})
}

// fail stops a random member, unless the cluster would lose its majority. If the member
// was already stopped, it starts again, or rejoins without its data.
func (c *randomCluster) fail() {
	m := &c.view.Members[c.rng.IntN(len(c.view.Members))]
	running, voters := 0, 0 // running does not include m
	for i := range c.view.Members {
		if other := &c.view.Members[i]; !other.Learner {
			voters++
			if other.SilentFor == 0 && other != m {
				running++
			}
		}
	}
	rejoined := slices.ContainsFunc(c.view.Members, func(other Member) bool { return other.ID != m.ID && other.Name == m.Name })
	switch {
	case m.ID == c.view.Self:
	case m.SilentFor == 0 && (m.Learner || running > voters/2):
		m.SilentFor = time.Millisecond
	case m.SilentFor > 0 && !rejoined && c.rng.IntN(2) == 0:
		m.SilentFor = 0
	case m.SilentFor > 0 && !rejoined && !m.Learner:
		c.join(m.Name)
	}
}

// step advances the time by half a second and makes the change that Decide returns.
func (c *randomCluster) step() {
	for i := range c.view.Members {
		m := &c.view.Members[i]
		if m.SilentFor > 0 {
			m.SilentFor += 500 * time.Millisecond
		} else if m.Lag > 0 {
			m.Lag--
		}
		m.CaughtUp = m.Lag == 0
	}
	action := Decide(c.view).Action
	if action == nil {
		return
	}
	if err := checkAction(&c.view, action); err != nil {
		c.t.Fatalf("%+v\naction %v: %v", c.view, action, err)
	}
	for _, id := range action.Promote {
		c.member(id).Learner = false
	}
	for _, id := range action.Demote {
		c.member(id).Learner = true
	}
	c.view.Members = slices.DeleteFunc(c.view.Members, func(m Member) bool { return slices.Contains(action.Remove, m.ID) })
}

// After a period with failures, each cluster must reach the target number of voters, or
// the greatest odd number of voters if there are not enough members. Stopped members
// must be removed, if enough members are running.
func TestClustersRecover(t *testing.T) {
	t.Parallel()
	for seed := range uint64(500) {
		c := &randomCluster{t: t, rng: rand.New(rand.NewPCG(seed, 0)), lastID: 1}
		c.view = View{Self: 1, Enabled: true, TargetVoters: 1 + 2*c.rng.IntN(3), ContactTimeout: contactTimeout, DeadAfter: 10 * time.Second}
		c.view.Members = []Member{{CaughtUp: true, Member: kv.Member{ID: 1, Name: "n1", PeerAddrs: []string{"n1"}}}}
		for i := range c.rng.IntN(7) {
			c.join(fmt.Sprintf("n%d", i+2))
		}
		for range 200 {
			if c.rng.IntN(8) == 0 {
				c.fail()
			}
			c.step()
		}
		for range 100 {
			c.step()
		}
		running, voters := 0, 0 // voters are the running ones
		for _, m := range c.view.Members {
			if m.SilentFor == 0 {
				running++
				if !m.Learner {
					voters++
				}
			}
		}
		want := min(c.view.TargetVoters, running)
		want -= 1 - want%2
		if voters < want {
			t.Errorf("seed %d: %d running voters, want at least %d: %v\n%+v", seed, voters, want, Decide(c.view), c.view.Members)
		}
		if stopped := len(c.view.Members) - running; stopped > 0 && running > c.view.TargetVoters {
			t.Errorf("seed %d: %d stopped members were not removed: %v\n%+v", seed, stopped, Decide(c.view), c.view.Members)
		}
	}
}
