// Package etcdctl runs the same etcdctl commands against etcd and against a three-member "concord
// dev" cluster, and compares the output.
package etcdctl
