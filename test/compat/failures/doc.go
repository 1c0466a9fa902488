// Package failures compares what clients see at a failing member of etcd, 'concord etcd' and
// 'concord serve': codes, texts, the format of the gateway, and whether a call waits.
//
// The comparison measures time, so it needs a machine that is not overloaded.
//
// Each accepted difference has its reason in test/compat/failures/README.md.
package failures
