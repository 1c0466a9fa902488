// Package search looks for faults in clusters of whole members. It runs package member, configured
// as by 'concord serve' or 'concord etcd', and the packages server, client and coord in a bubble
// of testing/synctest. Only the disk, the network and the time are replaced.
// docs/contributing/search.md describes its use.
//
// A seed determines a scenario: the size and the settings of a cluster, and a few rounds of faults
// (scenario.go), under conditions such as distance or small bounds (dimensions.go). In each round,
// clients use the cluster (workload.go, watches.go, coordination.go, tokens.go) while the faults
// act (faults.go, network.go, operations.go, damage.go, disaster.go), often at a rare moment
// (moments.go). A supervisor restarts failed members as systemd does (supervisor.go). Then the
// faults end, an operator does what the manual demands, and the cluster must regain its shape
// (recovery.go). The checkers observe the replicas (check_raft.go), the results of the clients
// (check_history.go), their waits during lasting failures (lasting.go, progress.go), and the logs
// (reach.go).
//
// A seed repeats the faults, but not the order of goroutines, so a failure can need many runs to
// appear again. A failed run therefore keeps its scenario, its history and the logs of its members
// (run.go).
package search
