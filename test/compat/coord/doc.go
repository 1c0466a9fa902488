// Package coord tests that a lock has only one holder at a time, even if different clients compete
// for it. The clients are Concord's package coord, etcd's package concurrency, etcd's Lock service
// and etcdctl. The tests run against etcd and against Concord.
package coord
