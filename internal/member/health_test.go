package member

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// failingConditions maps the name of each failing condition of a member to its reason. It ignores
// the disk latency, which depends on the other load of the disk.
func failingConditions(n *Node) map[string]string {
	out := map[string]string{}
	for _, c := range n.Conditions() {
		if c.Reason != "" && c.Name != "disk_latency" {
			out[c.Name] = c.Reason
		}
	}
	return out
}

// TestConditions checks the conditions of a member with a leader, without a leader, and with a
// leader again.
func TestConditions(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.openAll()
		var names []string
		validName := regexp.MustCompile(`^[a-z]+(_[a-z]+)*$`)
		for _, condition := range c.nodes[0].Conditions() {
			names = append(names, condition.Name)
			if !validName.MatchString(condition.Name) {
				t.Errorf("condition name %q does not match %v", condition.Name, validName)
			}
			if strings.HasSuffix(condition.Next, ".") {
				t.Errorf("condition %s: next step %q ends with a period", condition.Name, condition.Next)
			}
		}
		for _, want := range []string{"leader", "caught_up", "disk_writes", "disk_space", "memory", "disk_latency"} {
			if !slices.Contains(names, want) {
				t.Errorf("conditions %q do not contain %q", names, want)
			}
		}
		poll.Until(t, "no condition fails", func() bool { return len(failingConditions(c.nodes[0])) == 0 })
		c.close(1)
		c.close(2)
		noLeader := regexp.MustCompile(`^no leader for [0-9]+m?s; 0 of 2 other members are connected; missing: n[0-9], n[0-9]$`)
		poll.Until(t, "the condition leader fails", func() bool { return noLeader.MatchString(failingConditions(c.nodes[0])["leader"]) })
		c.start(1)
		poll.Until(t, "no condition fails after a member has returned", func() bool { return len(failingConditions(c.nodes[0])) == 0 })
	})
}
