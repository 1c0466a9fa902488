package member

import (
	"slices"
	"strings"
	"testing"
)

// TestNodeWithMajorityIsReported runs three voters and a learner on the given Kubernetes nodes.
func TestNodeWithMajorityIsReported(t *testing.T) {
	for nodes, want := range map[string]string{
		"a,b,c,c": "",
		",,,":     "",
		"a,b,b,b": "node b runs 2 of 3 voters (n2, n3), so the cluster has no majority without this node",
		"a,a,a,b": "node a runs 3 of 3 voters (n1, n2, n3), so the cluster has no majority without this node",
	} {
		t.Run(nodes, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				f := newDiscoveryCluster(t, 4, 3)
				timing := f.timing
				f.timing = func(c *Config) {
					timing(c)
					c.Host.PodNode = strings.Split(nodes, ",")[c.Name[1]-'1']
				}
				f.open(0, 1, 2)
				f.open(3)
				o := overviewOf(t, f.nodes[3])
				got := slices.DeleteFunc(o.Health().Notes, func(note string) bool { return !strings.HasPrefix(note, "node ") })
				if want == "" {
					if len(got) > 0 {
						t.Errorf("got the notes %q, want none", got)
					}
					return
				}
				if len(got) != 1 || !strings.HasPrefix(got[0], want) {
					t.Errorf("got the notes %q, want one that begins with %q", got, want)
				}
			})
		})
	}
}
