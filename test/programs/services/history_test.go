//go:build linux

package main

import (
	"errors"
	"testing"
	"time"
)

// The test checks that the part faults detects violations. The instance stops at the time 1,000 ms,
// and its TTL is 3 s. Member 0 is queried every 10 ms.
func TestHistoryDetectsViolations(t *testing.T) {
	at := func(ms int) time.Time { return time.Unix(1, 0).Add(time.Duration(ms) * time.Millisecond) }
	stop := func(member, began, elected, current int) []fault {
		return []fault{{member: member, began: at(began), elected: at(elected), resumed: at(current), current: at(current)}}
	}
	for _, test := range []struct {
		name    string
		crashed bool
		faults  []fault
		// The times of the last response with the instance, of a response without it, and of a
		// failed query.
		last, omitted, failed int
		want                  [3]int // outdated, missing, failed
	}{
		{name: "clean exit", last: 1100},
		{name: "late after a clean exit", last: 1110, want: [3]int{1, 0, 0}},
		{name: "crash", crashed: true, last: 5000},
		{name: "late after a crash", crashed: true, last: 5010, want: [3]int{1, 0, 0}},
		{name: "an election extends the limit", crashed: true, faults: stop(1, 2000, 3000, 7000), last: 6000},
		{name: "late after an election", crashed: true, faults: stop(1, 2000, 3000, 7000), last: 6010, want: [3]int{1, 0, 0}},
		{name: "the fault of another follower is no excuse", crashed: true, faults: stop(1, 2000, 2000, 7000), last: 5010, want: [3]int{1, 0, 0}},
		{name: "the member is not up to date", crashed: true, faults: stop(0, 2000, 2000, 7000), last: 7000, failed: 3000},
		{name: "outdated after a restart", crashed: true, faults: stop(0, 2000, 2000, 7000), last: 7050, want: [3]int{1, 0, 0}},
		{name: "a running instance disappears", last: 1000, omitted: 500, want: [3]int{0, 1, 0}},
		{name: "a query fails", last: 1000, failed: 500, want: [3]int{0, 0, 1}},
	} {
		h := &history{ttl: 3 * time.Second, faults: test.faults, instances: []*instance{{addr: "a", stopped: at(1000), exited: at(1000), crashed: test.crashed}}}
		for ms := 10; ms < 8000; ms += 10 {
			s := sample{period: period{at(ms), at(ms + 1)}}
			if ms == test.failed {
				s.err = errors.New("timeout")
			} else if ms <= test.last && ms != test.omitted {
				s.addrs = []string{"a"}
			}
			h.samples[0] = append(h.samples[0], s)
		}
		if r := h.check(); [3]int{len(r.outdated), len(r.missing), len(r.failed)} != test.want {
			t.Errorf("%s: got the violations %v, %v and %v, want the numbers %v", test.name, r.outdated, r.missing, r.failed, test.want)
		}
	}
}
