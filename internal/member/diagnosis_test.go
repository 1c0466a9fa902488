package member

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// refusingMachine rejects all commands while refuses is true.
type refusingMachine struct {
	replica.Machine
	refuses *atomic.Bool
}

func (m refusingMachine) Apply(at replica.Position, commands [][]byte, results []any) {
	if !m.refuses.Load() {
		m.Machine.Apply(at, commands, results)
		return
	}
	m.Machine.Apply(at, nil, nil)
	for i := range results {
		results[i] = kv.ErrRequestTooLarge
	}
}

func TestFailingTasksAreFindings(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		var refuses atomic.Bool
		n := open(t, t.TempDir(), AutoCompaction(Compaction{Age: 2 * time.Second}),
			withMachine(func(m replica.Machine) replica.Machine { return refusingMachine{m, &refuses} }))
		mustPut(t, n, "a")
		_, err := n.Grant(t.Context(), kv.Grant{TTL: 2 * time.Second})
		checkErr(t, "grant", err, nil)
		refuses.Store(true)
		failing := func() (tasks []string) {
			time.Sleep(time.Second) // A diagnosis needs too much CPU time for fast polling.
			for _, f := range succeeds[kv.Diagnosis](t)(n.doctor.Diagnose(t.Context(), kv.DiagnosisRequest{})).Findings {
				if f.Kind == "task" && strings.Contains(f.Problem, kv.ErrRequestTooLarge.Message) {
					tasks = append(tasks, strings.Fields(f.Subject)[1])
				}
			}
			slices.Sort(tasks)
			return tasks
		}
		poll.Until(t, "the doctor names both tasks", func() bool { return slices.Equal(failing(), []string{"compaction", "expiry"}) })
		refuses.Store(false)
		poll.Until(t, "the findings have ended", func() bool { return len(failing()) == 0 })
	})
}

func TestMissingVoterIsAFinding(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections())
		c.openAll()
		c.waitVoters(0, 1, 2)
		removed := c.nodes[2].id
		c.close(2)
		c.waitFor(func() error { return c.nodes[0].RemoveMember(t.Context(), removed) })
		c.waitFor(func() error {
			d, err := c.nodes[0].doctor.Diagnose(t.Context(), kv.DiagnosisRequest{})
			if !slices.ContainsFunc(d.Findings, func(f kv.Finding) bool { return f.Kind == "voters" }) {
				return fmt.Errorf("got %+v (%v), want too few voters", d.Findings, err)
			}
			return nil
		})
	})
}

func TestHealingKeepsItsCause(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, fastElections(), withHealing)
		c.openAll()
		c.put(2, "k")
		checkErr(t, "record the loss", c.nodes[2].updateMemberFile(func(f *memberfile.File) { f.LogLost = true }), nil)
		c.close(2)
		c.open(2)
		c.waitStatus(0, "n3: its data was older than what it had acknowledged")
	})
}

func TestGossipAddressOfACopyIsIgnored(t *testing.T) {
	var gossip gossipAddrs
	m := kv.Member{ID: 3, PeerAddrs: []string{"original:2380"}}
	for _, host := range []string{"original", "copy"} {
		a := discovery.Announcement{ID: 3, PeerAddrs: []string{host + ":2380"}, GossipAddr: host + ":7946"}
		if got := gossip.of(m, []discovery.Process{{Announcement: a}}); got != "original:7946" {
			t.Errorf("after the announcement of the %s: got %q, want the address of the original", host, got)
		}
	}
}
