// Package etcdapi serves a member as etcd's v3 gRPC API: the services KV,
// Watch, Lease, Cluster, Maintenance and Auth of etcd 3.7, and Lock and
// Election, with etcd's status codes and messages.
//
// Package gate identifies the caller of every call. [API.CheckRights] checks the
// right that a method needs before the method runs; rights.go contains the
// table. The member checks access to keys itself.
//
// api/extensions.md lists the fields that Concord adds to etcd's messages. A
// response has them only if the request asked for them, so etcd's clients
// receive exactly etcd's messages.
package etcdapi
