package kv

import "testing"

// The sentence about zones must not promise more than the first line of the status.
func TestZonesCountOnlyWorkingVoters(t *testing.T) {
	const needsAB = "the loss of zone a or zone b would stop the cluster"
	for _, c := range []struct {
		name   string
		change func(*Overview)
		want   string
	}{
		{"healthy", func(*Overview) {}, "survives the loss of any one zone"},
		{"no acknowledgements", func(o *Overview) { o.Members[2].Unacknowledged = true }, needsAB},
		{"stalled disk", func(o *Overview) { o.Members[2].Report.DiskStalled = true }, needsAB},
		{"no report of the leader", func(o *Overview) { o.Unconfirmed = true }, ""},
	} {
		o := overviewOf("a", "b", "c")
		for _, m := range o.Members {
			m.Report.Zone, m.Report.ClusterLevel = m.Name, 3
		}
		c.change(o)
		if _, got := o.Zones(); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
