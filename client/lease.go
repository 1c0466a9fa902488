package client

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// Grant implements [kv.Leaser]. If g.ID is 0, the client chooses the ID, so that it can
// find the lease if the response is lost.
func (c *Client) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	if err := c.cfg.Limits.CheckGrant(&g); err != nil {
		return kv.LeaseResult{}, err
	}
	if g.TTL%time.Second != 0 {
		if err := c.requireConcord(ctx, "a lease TTL in fractions of a second"); err != nil {
			return kv.LeaseResult{}, err
		}
	}
	if g.ID != 0 {
		return c.grant(ctx, g)
	}
	for {
		var random [8]byte
		_, _ = rand.Read(random[:]) // never fails: crypto/rand
		g.ID = kv.LeaseID(binary.LittleEndian.Uint64(random[:])>>1 | 1)
		res, err := c.grant(ctx, g)
		switch {
		case errors.Is(err, kv.ErrLeaseExists):
			continue // with another ID
		case errors.Is(err, kv.ErrUnavailable) && ctx.Err() == nil:
			// The request may have succeeded despite the error, so look for the lease. Its ID is
			// random, so no other request can have created it.
			found, findErr := c.TimeToLive(ctx, g.ID, false)
			if findErr == nil {
				return found, nil
			}
			return res, err
		default:
			return res, err
		}
	}
}

func (c *Client) grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	req := &pb.LeaseGrantRequest{ID: int64(g.ID), TTL: seconds(g.TTL)}
	extension.Set(req, &extension.WriteRequest{Wanted: true, TtlMs: new(milliseconds(g.TTL))})
	resp, err := call(ctx, c, neverRetry, unary(pb.NewLeaseClient, pb.LeaseClient.LeaseGrant, req))
	if err != nil {
		return kv.LeaseResult{}, err
	}
	res := c.lease(resp.Header, resp, resp.TTL, resp.TTL)
	res.ID = kv.LeaseID(resp.ID)
	return res, nil
}

// lease converts a lease response to a [kv.LeaseResult]. Pass the granted TTL and the remaining TTL
// in seconds.
func (c *Client) lease(h *pb.ResponseHeader, m protoreflect.ProtoMessage, ttl, left int64) kv.LeaseResult {
	res := kv.LeaseResult{
		Header: c.header(h),
		TTL:    time.Duration(ttl) * time.Second,
		Left:   time.Duration(left) * time.Second,
	}
	// Prefer the TTLs in milliseconds, which only Concord reports.
	if x, _ := extension.Get[extension.Lease](m); x != nil {
		res.TTL = time.Duration(x.GetTtlMs()) * time.Millisecond
		res.Left = time.Duration(x.GetLeftMs()) * time.Millisecond
	}
	return res
}

// KeepAlive implements [kv.Leaser]. It fails over quickly, so that the lease does not expire while
// one member hangs.
//
// After twice [Config.Stall] without a response, it also sends the renewal to the next endpoint,
// and the first response counts. With several endpoints, it first does so after at most a quarter
// of the time until the deadline of ctx. A part of the client's budget is reserved for these
// copies.
func (c *Client) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	req := &pb.LeaseKeepAliveRequest{ID: int64(id)}
	extension.Set(req, &extension.Request{Wanted: true})
	resp, err := c.renew(ctx, req)
	if err != nil {
		return kv.LeaseResult{}, err
	}
	res := c.lease(resp.Header, resp, resp.TTL, resp.TTL)
	res.ID = id
	exact, _ := extension.Get[extension.Lease](resp)
	if exact == nil && resp.TTL <= 0 { // etcd's API reports a missing lease with a TTL of 0
		return kv.LeaseResult{}, kv.ErrLeaseNotFound
	}
	return res, nil
}

func (c *Client) Revoke(ctx context.Context, id kv.LeaseID) (kv.Header, error) {
	req := &pb.LeaseRevokeRequest{ID: int64(id)}
	extension.Set(req, &extension.Request{Wanted: true})
	resp, err := callNow(ctx, c, neverRetry, unary(pb.NewLeaseClient, pb.LeaseClient.LeaseRevoke, req))
	if err != nil {
		return kv.Header{}, err
	}
	return c.header(resp.Header), nil
}

func (c *Client) TimeToLive(ctx context.Context, id kv.LeaseID, keys bool) (kv.LeaseResult, error) {
	req := &pb.LeaseTimeToLiveRequest{ID: int64(id), Keys: keys}
	extension.Set(req, &extension.Request{Wanted: true})
	resp, err := call(ctx, c, readOnly, unary(pb.NewLeaseClient, pb.LeaseClient.LeaseTimeToLive, req))
	if err != nil {
		return kv.LeaseResult{}, err
	}
	if resp.TTL < 0 {
		return kv.LeaseResult{}, kv.ErrLeaseNotFound
	}
	res := c.lease(resp.Header, resp, resp.GrantedTTL, resp.TTL)
	res.ID = id
	res.Keys = resp.Keys
	return res, nil
}

func (c *Client) Leases(ctx context.Context) (kv.LeasesResult, error) {
	req := new(pb.LeaseLeasesRequest)
	extension.Set(req, &extension.Request{Wanted: true})
	resp, err := call(ctx, c, readOnly, unary(pb.NewLeaseClient, pb.LeaseClient.LeaseLeases, req))
	if err != nil {
		return kv.LeasesResult{}, err
	}
	res := kv.LeasesResult{Header: c.header(resp.Header)}
	for _, l := range resp.Leases {
		res.IDs = append(res.IDs, kv.LeaseID(l.ID))
	}
	return res, nil
}
