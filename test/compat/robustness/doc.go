// Package robustness runs the traffic, the faults and the validator of etcd's robustness tests
// against 'concord etcd'. Start it with 'make robustness'.
//
// The validator needs the list of the stored writes, which etcd's own tests read from its WAL. This
// package rebuilds the list from what the clients have seen. Two controls check the method: on
// etcd, the list must equal the WAL, and the validator must reject falsified histories.
package robustness
