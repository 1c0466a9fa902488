//go:build linux

package main

import (
	"fmt"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// cleanLimit is the maximum time that an instance may remain in DNS after a clean exit.
	cleanLimit = 100 * time.Millisecond
	// crashMargin is how much longer than its TTL a crashed instance may remain in DNS.
	crashMargin = time.Second
	clockFormat = "15:04:05.000"
)

// period is an interval of time.
type period struct{ from, to time.Time }

func (p period) overlaps(other period) bool {
	return p.from.Before(other.to) && other.from.Before(p.to)
}

// sample is the result of one DNS query, and the period between the query and its response.
type sample struct {
	period
	answer
	err error
}

// fault is one stop of a member.
type fault struct {
	member int
	leader bool
	signal syscall.Signal
	// The field "began" is the time just before the member was sent the signal. The field "elected"
	// is the time at which the test saw a new leader. For a follower, the two times are equal.
	began, elected time.Time
	// The field "resumed" is the time at which the member was restarted or received SIGCONT. The
	// field "current" is the time at which the member had caught up with the cluster.
	resumed, current time.Time
}

func (f fault) String() string {
	return fmt.Sprintf("%s of n%d (leader: %t) at %s", unix.SignalName(f.signal), f.member+1, f.leader, f.began.Format(clockFormat))
}

// absence returns the period in which a member is out of service because of the fault f. DNS
// queries to this member may fail or return stale data in this period.
func (f fault) absence() period { return period{f.began, f.current.Add(cleanLimit)} }

// excuses reports whether this fault is an acceptable reason for a member's failed or stale DNS
// response.
func (f fault) excuses(s sample) bool {
	// A restarted member may reject DNS queries until it has caught up, but must not return stale
	// data.
	afterRestart := f.signal != syscall.SIGSTOP && s.from.After(f.resumed)
	return f.absence().overlaps(s.period) && (s.err != nil || !afterRestart)
}

// history records the service instances, member faults and DNS responses of the test "faults".
type history struct {
	ttl       time.Duration
	instances []*instance
	faults    []fault
	samples   [memberCount][]sample
}

// result contains the violations of the guarantees, and the measured times.
type result struct {
	outdated []error // a stopped instance was returned after its deadline
	missing  []error // a running instance disappeared
	failed   []error // a query failed, or its response reported a mass failure

	// These fields record how long a service instance stayed in DNS after its clean exit or crash.
	// The fields ending in InFault hold the times measured while a cluster member was failing.
	cleanExits, crashes, cleanExitsInFault, crashesInFault []time.Duration
	// The field "responses" counts the checked DNS responses. The field "lagging" counts the stale
	// responses from members that were catching up after being suspended.
	responses, lagging int
}

// check finds DNS responses that violate the guarantees of service discovery.
func (h *history) check() (r result) {
	var current [memberCount][]sample
	for member, samples := range h.samples {
		for _, s := range samples {
			absent := slices.ContainsFunc(h.faults, func(f fault) bool { return f.member == member && f.excuses(s) })
			switch {
			case absent && s.err == nil && h.lags(s):
				// A member that was suspended is allowed to return stale DNS responses for a short
				// time after SIGCONT.
				r.lagging++
			case absent:
			case s.err != nil:
				r.failed = append(r.failed, fmt.Errorf("a query to n%d failed at %s: %w", member+1, s.from.Format(clockFormat), s.err))
			case s.massFailure:
				r.failed = append(r.failed, fmt.Errorf("member n%d reported at %s that most instances have failed (a mass failure), want no such report", member+1, s.from.Format(clockFormat)))
			default:
				current[member] = append(current[member], s)
				r.responses++
			}
		}
	}
	for _, in := range h.instances {
		if err := h.checkPresence(in, current); err != nil {
			r.missing = append(r.missing, err)
		}
		if !in.stopped.IsZero() {
			h.checkRemoval(in, current, &r)
		}
	}
	return r
}

// lags reports whether a DNS response still contains a stopped service instance after the deadline
// for removing this instance from DNS.
func (h *history) lags(s sample) bool {
	return slices.ContainsFunc(h.instances, func(in *instance) bool {
		return !in.stopped.IsZero() && slices.Contains(s.addrs, in.addr) && s.from.After(h.deadline(in))
	})
}

// deadline returns the time by which a stopped service instance must have disappeared from all DNS
// responses.
func (h *history) deadline(in *instance) time.Time {
	deadline := in.exited.Add(cleanLimit)
	if in.crashed {
		deadline = in.exited.Add(h.ttl + crashMargin)
	}
	// An election extends the deadline for removing the instance, because leases do not expire
	// while there is no leader.
	for _, f := range h.faults {
		if election := (period{f.began, f.elected}); election.overlaps(period{in.exited, deadline}) {
			deadline = deadline.Add(min(f.elected.Sub(f.began), f.elected.Sub(in.exited)))
		}
	}
	return deadline
}

// checkPresence checks that a running instance never disappears from DNS. Once a member has
// returned the instance, it must keep returning it until the instance stops.
func (h *history) checkPresence(in *instance, samples [memberCount][]sample) error {
	for member := range samples {
		seen := false
		for _, s := range samples[member] {
			if !in.stopped.IsZero() && s.to.After(in.stopped) {
				break
			}
			if slices.Contains(s.addrs, in.addr) {
				seen = true
			} else if seen {
				return fmt.Errorf("the DNS response of member n%d lacks the running instance %s (time %s); %s", member+1, in.addr, s.from.Format(clockFormat), h.lastFault(s.from))
			}
		}
	}
	return nil
}

// checkRemoval records in r how long DNS responses still contained an instance after it was
// stopped. If a response contained it after the deadline for its removal, checkRemoval also records
// a violation.
func (h *history) checkRemoval(in *instance, samples [memberCount][]sample, r *result) {
	last, removed := in.stopped, in.stopped // the last response with the instance, and the next response
	for _, samples := range samples {
		for i, s := range slices.Backward(samples) {
			if slices.Contains(s.addrs, in.addr) {
				if s.from.After(last) {
					last, removed = s.from, s.to
					// Take the removal time from the next DNS response, the first that lacks the
					// instance. Do so only if that query followed within cleanLimit; a longer
					// interval would measure the member's downtime instead.
					if i+1 < len(samples) && samples[i+1].from.Sub(s.to) < cleanLimit {
						removed = samples[i+1].to
					}
				}
				break
			}
		}
	}
	if deadline := h.deadline(in); last.After(deadline) {
		r.outdated = append(r.outdated, fmt.Errorf("the instance %s (crashed: %t) exited at %s, but was still in a DNS response %v after the deadline for its removal; %s",
			in.addr, in.crashed, in.exited.Format(clockFormat), last.Sub(deadline).Round(time.Millisecond), h.lastFault(last)))
	}
	inFault := slices.ContainsFunc(h.faults, func(f fault) bool { return f.absence().overlaps(period{in.stopped, removed}) })
	times := map[[2]bool]*[]time.Duration{
		{false, false}: &r.cleanExits, {true, false}: &r.crashes, {false, true}: &r.cleanExitsInFault, {true, true}: &r.crashesInFault,
	}[[2]bool{in.crashed, inFault}]
	*times = append(*times, removed.Sub(in.stopped))
}

// lastFault describes the last fault before a time.
func (h *history) lastFault(at time.Time) string {
	for _, f := range slices.Backward(h.faults) {
		if f.began.Before(at) {
			return fmt.Sprintf("the last fault was %v, with an election of %v", f, f.elected.Sub(f.began).Round(time.Millisecond))
		}
	}
	return "no member had a fault"
}

func (r *result) print(h *history) {
	var elections, recoveries []time.Duration
	for _, f := range h.faults {
		recoveries = append(recoveries, f.current.Sub(f.resumed))
		if f.leader {
			elections = append(elections, f.elected.Sub(f.began))
		}
	}
	fmt.Printf("%-62s %5s %9s %9s\n", "", "count", "median", "maximum")
	printTimes("SIGTERM of an instance to its removal from DNS", r.cleanExits)
	printTimes("  the same while a member has a fault", r.cleanExitsInFault)
	printTimes("SIGKILL of an instance to its removal from DNS", r.crashes)
	printTimes("  the same while a member has a fault", r.crashesInFault)
	printTimes("fault of the leader to the next leader", elections)
	printTimes("restart or SIGCONT of a member until the member is up to date", recoveries)
	fmt.Printf("%d responses were checked; %d further responses directly after SIGCONT contained a stopped instance\n", r.responses, r.lagging)
	fmt.Printf("violations: %d stopped instances remained too long, %d running instances disappeared, %d queries failed\n",
		len(r.outdated), len(r.missing), len(r.failed))
}

func printTimes(name string, times []time.Duration) {
	slices.Sort(times)
	if len(times) == 0 {
		fmt.Printf("%-62s %5d\n", name, 0)
	} else {
		fmt.Printf("%-62s %5d %9v %9v\n", name, len(times), times[len(times)/2].Round(time.Millisecond), times[len(times)-1].Round(time.Millisecond))
	}
}
