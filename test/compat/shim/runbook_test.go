package shim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// testRunbooks changes the members of etcd and of Concord through the endpoint of each member, and
// compares the member lists after each step.
func testRunbooks(t *testing.T, p programs) {
	withEtcd := p
	withEtcd.etcd = p.real
	if got, want := runbook(t, p), runbook(t, withEtcd); !slices.Equal(got, want) {
		t.Errorf("concord: %q\n   etcd: %q", got, want)
	}
}

// runbook returns the state, name and learner flag of the members after each step.
func runbook(t *testing.T, p programs) (lists []string) {
	c := &group{t: t, p: p, scheme: "http"}
	founders := []*member{c.add("a"), c.add("b"), c.add("d")}
	for _, m := range founders {
		m.start(m.flags("--initial-cluster", c.initial())...)
	}
	for _, m := range founders {
		m.ready()
	}
	note := func(through *member) {
		c.ctl(through).repeat("OK", "put", "k", "v") // the member has applied the change
		var rows []string
		for line := range strings.Lines(c.ctl(through).run("member", "list")) {
			if fields := strings.Split(strings.TrimSpace(line), ", "); len(fields) == 6 {
				rows = append(rows, fields[1]+" "+fields[2]+" "+fields[5])
			}
		}
		slices.Sort(rows)
		lists = append(lists, strings.Join(rows, ", "))
	}
	for _, through := range founders {
		m, ctl := c.add("new"), c.ctl(through)
		ctl.repeat("added", "member", "add", m.Name, "--learner", "--peer-urls", reserve(t, "http"))
		note(through)
		id := idOf(ctl, ", unstarted, ")
		ctl.want("updated", "member", "update", id, "--peer-urls", m.peer)
		for _, other := range founders {
			c.ctl(other).repeat(m.peer, "member", "list")
		}
		m.start(m.flags("--initial-cluster", c.initial(), "--initial-cluster-state", "existing")...)
		m.ready()
		ctl.repeat("promoted", "member", "promote", id)
		note(through)
		ctl.repeat("removed", "member", "remove", id)
		note(through)
		c.members = c.members[:len(founders)]
	}
	leaving := c.ctl(founders[0])
	id := idOf(leaving, ", a, ")
	cluster.Until(t, "the removal through the member itself", func(context.Context) error {
		out, _ := leaving.try("member", "remove", id) // the member can stop before it responds
		if list, err := c.ctl(founders[1]).try("member", "list"); err != nil || strings.Contains(list, id) {
			return fmt.Errorf("the removal printed %q, and the list is %q", out, list)
		}
		return nil
	})
	note(founders[1])
	return lists
}

// idOf returns the ID in the line of the member list that contains text.
func idOf(c ctl, text string) string {
	c.t.Helper()
	for line := range strings.Lines(c.run("member", "list")) {
		if id, _, _ := strings.Cut(line, ","); strings.Contains(line, text) {
			return id
		}
	}
	c.t.Fatalf("no member has %q", text)
	return ""
}
