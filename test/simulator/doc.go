// Package simulator runs a complete cluster in one goroutine, with virtual time. It uses
// the real replica core, log, snapshots and state machine. Clocks, network and disks are
// simulated, and events replace the goroutines of the replica.
//
// # Production code
//
// The simulator calls the production code for these decisions:
//   - Each start obeys start.Decide, with the facts that start.Inspect reads from the disk.
//   - replica.RestoreState chooses the snapshot, and journal.CheckFit compares the journal with the
//     log.
//   - core.State.Complete decides when a removed member ends, and when its disk may be deleted.
//   - core.Core.FinalWrite stores the commit index at a clean stop.
//   - autopilot.Decide changes the membership, and View.Needs delays a clean stop.
//   - levels.Admin creates the command that raises the feature level.
//
// The goroutines of package member and the calls between members do not run. The simulator
// has simpler versions of the admission of a new member, the answer to a member that wants
// to heal, and the scheduler of expiries. A member that
// discards its data continues on a new disk. Quarantine, conflicts of clusters and the
// repair of files are absent.
//
// # How a simulation runs
//
// [Run] takes a seed. The seed determines the settings, the faults and their rates, and
// all requests (swarm testing: Groce et al., "Swarm Testing", ISSTA 2012). A run has
// three phases:
//
//  1. The members bootstrap a cluster, and clients send requests. Faults occur at random
//     times: crashes, clean stops, power failures, disk errors, damaged and deleted files,
//     partitions, membership changes. Further crashes directly follow a configuration change
//     or a received snapshot. A cluster without the autopilot starts at any feature level, so that
//     the state machine also applies the entries of old releases. A client raises the level.
//  2. All faults end. The cluster must acknowledge requests again.
//  3. The clients stop. All members must reach the same state.
//
// A fault destroys data only if each configuration since the last complete one keeps a
// majority.
//
// The run checks its invariants after each step of a member, and stops at the first
// violation. Equal options always give the same events; Result.Hash is a hash of them.
//
// Three records of the run are the basis of the checks:
//   - raftHistory: leaders, votes, log entries and state hashes of all members.
//   - model: a simple implementation of the store. Its results must be equal to the
//     results of all members.
//   - clientHistory: the operations of all clients, whose linearizability is checked.
//
// With Options.Shape, a run also checks that the autopilot restores the planned shape
// (make campaign SUITE=shape). With Options.Lasting, it checks progress, the status and planned
// changes during failures that never end (make campaign SUITE=lasting).
//
// [RunFormation] simulates the bootstrap of clusters by processes without data.
//
// # How to replay a seed
//
// A failed test prints the command. The option -sim.trace writes all events to stderr:
//
//	go test ./test/simulator -run TestSeeds -sim.seed=N -sim.trace
//	go test ./test/simulator -run TestFormation -form.kind=KIND -form.seed=N
//
// A seed gives other events after a change of the settings, the workload or the faults.
//
// # How to add a fault
//
// Write a method of simulation that injects the fault once, and add it to drawFaults, or
// to membershipFaults if the autopilot must handle it. If the fault has a duration, end
// it with an event and in endFaults. Use only simulation.faultRand for random numbers.
//
// # How to add an invariant
//
// Call violate if the invariant does not hold. Choose the place by the data that the
// check needs:
//   - each start of a member: member.run
//   - each output of a replica core: member.checkOutput
//   - each applied entry: checkedMachine.Apply
//   - each response to a client: simulation.checkResult and simulation.checkRead
//   - the end of the run: simulation.checkFinalState
//
// Then add a [Bug] that breaks the invariant to injectedBugs. TestInjectedBugs checks that
// the simulation detects it.
package simulator
