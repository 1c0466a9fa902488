package process

import "testing"

func TestIdleDetector(t *testing.T) {
	const mib = 1 << 20
	var d idleDetector
	var total uint64
	for i, step := range []struct {
		allocated, live uint64
		want            bool
	}{
		{5 * mib, mib, false}, {0, mib, false}, // the start is no load
		{100 * mib, 10 * mib, false}, {3 * mib, 10 * mib, false}, {mib / 2, 10 * mib, true}, {0, 10 * mib, false},
		{100 * mib, 500 * mib, false}, {0, 500 * mib, false}, {400 * mib, 500 * mib, false}, {0, 500 * mib, true},
	} {
		total += step.allocated
		if got := d.loadEnded(total, step.live); got != step.want {
			t.Errorf("step %d: loadEnded = %v, want %v", i, got, step.want)
		}
	}
}
