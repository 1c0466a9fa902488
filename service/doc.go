// Package service registers and finds the instances of services. The store argument of each
// function can be an embedded member, a member of a test cluster (package concordtest), or the
// network client (package client).
//
// A server registers itself with one call. If the process crashes, the instance disappears when the
// TTL has passed:
//
//	r, err := service.Register(ctx, store, service.Instance{Service: "web", Address: "10.0.0.5", Port: 8080})
//	defer r.Close(ctx)
//
// A client calls [Lookup] or [Watch], and connects to one of the instances that [Service.Healthy]
// returns. Package grpcresolver finds the instances for gRPC clients.
//
// If a program cannot renew a lease, register its instance with [Put] and a [Check]. The members of
// the cluster then run health checks against the instance.
package service
