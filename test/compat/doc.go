// Package compat contains the programs that compare Concord with etcd. Package
// differential sends the same requests to both servers; packages etcdctl and clientv3
// run the clients of etcd. This is a separate module, so that users of Concord do not
// download etcd. 'make compat SUITE=NAME' runs one of the programs, and
// docs/reference/compatibility.md lists them.
package compat
