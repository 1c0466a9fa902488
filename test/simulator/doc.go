// Package simulator runs a complete cluster in one goroutine, with virtual time. It uses
// the real replica core, log, snapshots and state machine. Clocks, network and disks are
// simulated, and events replace the goroutines of the replica.
//
// # How a simulation runs
//
// [Run] takes a seed. The seed determines the settings, the faults and their rates, and
// all requests (swarm testing: Groce et al., "Swarm Testing", ISSTA 2012). A run has
// three phases:
//
//  1. The members bootstrap a cluster, and clients send requests. Faults occur at random
//     times: crashes, power failures, disk errors, partitions, membership changes.
//  2. All faults end. The cluster must acknowledge requests again.
//  3. The clients stop. All members must reach the same state.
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
// With Options.Shape, a run also checks that the autopilot restores the planned shape (make shape).
// With Options.Lasting, it checks progress, the status and planned changes during failures that never end (make lasting).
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
//   - each output of a replica core: member.checkOutput
//   - each applied entry: checkedMachine.Apply
//   - each response to a client: simulation.checkResult and simulation.checkRead
//   - the end of the run: simulation.checkFinalState
//
// Then add a [Bug] that breaks the invariant to injectedBugs. TestInjectedBugs checks that
// the simulation detects it.
package simulator
