package etcdapi

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// maxTTL is the maximum TTL of a lease in seconds, etcd's MaxLeaseTTL.
const maxTTL = 9_000_000_000

type leaseServer struct {
	*API
	pb.UnsafeLeaseServer
	renewing renewingConns
	// renewals is a semaphore that limits how many goroutines renew leases at the same time.
	renewals chan struct{}
}

// LeaseGrant creates a lease.
func (s *leaseServer) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	x, err := fieldsOf[extension.WriteRequest](r)
	if err != nil {
		return nil, err
	}
	g := kv.Grant{ID: kv.LeaseID(r.ID)}
	switch {
	case x != nil && x.TtlMs != nil:
		g.TTL = ttlOf(x)
	case r.TTL > maxTTL:
		return nil, rpctypes.ErrGRPCLeaseTTLTooLarge
	default:
		g.TTL = max(time.Duration(max(r.TTL, 0))*time.Second, s.opts.MinLeaseTTL)
	}
	res, err := s.storeFor(x.GetWanted()).Grant(ctx, g)
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &pb.LeaseGrantResponse{Header: s.header(res.Header, x.GetWanted()), ID: int64(res.ID), TTL: seconds(res.TTL)}
	if x.GetWanted() {
		extension.Set(resp, leaseFields(&res))
	}
	return resp, nil
}

// LeaseRevoke revokes a lease.
func (s *leaseServer) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	x, err := fieldsOf[extension.Request](r)
	if err != nil {
		return nil, err
	}
	h, err := s.storeFor(x.GetWanted()).Revoke(ctx, kv.LeaseID(r.ID))
	if err != nil {
		return nil, toStatus(err)
	}
	return &pb.LeaseRevokeResponse{Header: s.header(h, x.GetWanted())}, nil
}

// LeaseTimeToLive returns the remaining time of a lease, or -1 if the lease
// does not exist.
func (s *leaseServer) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	x, err := fieldsOf[extension.Request](r)
	if err != nil {
		return nil, err
	}
	res, err := s.storeFor(x.GetWanted()).TimeToLive(ctx, kv.LeaseID(r.ID), r.Keys)
	if errors.Is(err, kv.ErrLeaseNotFound) {
		return &pb.LeaseTimeToLiveResponse{Header: s.header(s.currentHeader(), x.GetWanted()), ID: r.ID, TTL: -1}, nil
	}
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &pb.LeaseTimeToLiveResponse{
		Header: s.header(res.Header, x.GetWanted()), ID: r.ID, Keys: res.Keys,
		TTL: int64(res.Left / time.Second), GrantedTTL: seconds(res.TTL),
	}
	if x.GetWanted() {
		extension.Set(resp, leaseFields(&res))
	}
	return resp, nil
}

// LeaseLeases lists the leases.
func (s *leaseServer) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	x, err := fieldsOf[extension.Request](r)
	if err != nil {
		return nil, err
	}
	res, err := s.storeFor(x.GetWanted()).Leases(ctx)
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &pb.LeaseLeasesResponse{Header: s.header(res.Header, x.GetWanted()), Leases: make([]*pb.LeaseStatus, len(res.IDs))}
	for i, id := range res.IDs {
		resp.Leases[i] = &pb.LeaseStatus{ID: int64(id)}
	}
	return resp, nil
}

// seconds converts d to seconds. It rounds up, so that a short TTL does not become 0.
func seconds(d time.Duration) int64 {
	if d%time.Second > 0 {
		return int64(d/time.Second) + 1
	}
	return int64(d / time.Second)
}

func leaseFields(r *kv.LeaseResult) *extension.Lease {
	return &extension.Lease{
		TtlMs: new(uint64(r.TTL / time.Millisecond)), LeftMs: new(uint64(max(r.Left, 0) / time.Millisecond)),
	}
}
