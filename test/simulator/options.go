package simulator

import (
	"fmt"
	"io"
	"time"
)

// Options configures a simulation. Only Seed is required. The seed determines every option that is
// zero.
type Options struct {
	// Seed is the seed of all random numbers.
	Seed uint64
	// Members is the number of members at the start; 0 means 1, 3 or 5, depending on the seed.
	Members int
	// FaultTime is the virtual duration of the phase with faults; 0 means 45s. HealthyTime is the
	// duration of the phase without faults that follows; 0 means 15s.
	FaultTime, HealthyTime time.Duration
	// Trace receives one line of text per event. It may be nil.
	Trace io.Writer
	// Bug is injected into every member, to test whether the checks detect it. It may be nil.
	Bug *Bug
	// Faults contains the names of the faults to inject; if it is empty, the seed selects them.
	Faults []string
	// Shape selects a simulation that tests whether the autopilot restores the cluster's shape: the
	// number of voters and their distribution over zones. It sends few requests; see shape.go.
	Shape bool
	// Lasting selects a run whose failures never end; see lasting.go.
	Lasting bool
}

// Result is the result of a simulation. Err is not nil if an invariant was violated.
type Result struct {
	Seed uint64
	// Hash is a hash of all events. Runs with equal options have equal hashes.
	Hash uint64
	// Events is the number of events that the simulation has executed. Virtual is the duration of
	// the run in simulated time.
	Events  uint64
	Virtual time.Duration
	// At is the virtual time of the violation.
	At time.Duration
	// Err describes the violated invariant.
	Err error
	// Committed is the number of log entries. Acknowledged is the number of successful requests.
	// Starts counts process starts. CheckedOps is the number of operations whose linearizability
	// was checked.
	Committed, Acknowledged, Starts, Elections, CheckedOps int
	// FirstLevel and LastLevel are the feature levels of the cluster at the start and at the end.
	FirstLevel, LastLevel uint32
	// PausedResets and PausedSkips count the snapshots that members installed while paused for lack
	// of memory. In a reset, the snapshot replaced the Raft log. In a skip, the log already
	// contained the snapshot's index.
	PausedResets, PausedSkips int
	// Stats contains more counters, as text.
	Stats string
	// Settings describes the settings of this simulation run, which were derived from its random
	// seed.
	Settings string
}

// String returns the result as one line.
func (r Result) String() string {
	verdict := "ok"
	if r.Err != nil {
		verdict = fmt.Sprintf("FAIL at %v: %v", r.At, r.Err)
	}
	return fmt.Sprintf("seed %d hash %016x %v %d events, %d entries, %d acknowledged, %d starts, %d elections: %s",
		r.Seed, r.Hash, r.Virtual, r.Events, r.Committed, r.Acknowledged, r.Starts, r.Elections, verdict)
}
