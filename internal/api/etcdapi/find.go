package etcdapi

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/keys/filter"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// compileFilter compiles the filter of a call that reads or watches r.
func (a *API) compileFilter(ctx context.Context, where string, r kv.Range) (*filter.Filter, error) {
	return a.filters.CompileFor(ctx, a.store.Store, fmt.Sprint(OriginOf(ctx).Addr), where, r)
}

// find serves a range request with a filter.
func (s *kvServer) find(ctx context.Context, r *pb.RangeRequest, x *extension.ReadRequest) (*pb.RangeResponse, error) {
	ctx, err := s.authorize(ctx, anyUser)
	if err != nil {
		return nil, err
	}
	q := toRange(r, true)
	if x.Level != nil {
		q.Level = kv.ReadLevel(min(*x.Level, 255))
	}
	where, err := s.compileFilter(ctx, x.Where, q)
	if err != nil {
		return nil, toStatus(err)
	}
	releasePage, err := s.callerLimits.ReserveResult(ctx, OriginOf(ctx), pager.MaxBytes, true)
	if err != nil {
		return nil, toStatus(err)
	}
	defer releasePage()
	memory := s.resultMemory(ctx)
	q.Reserve = memory.Grow
	res, err := filter.Find(ctx, s.store.Store, q, where)
	if err != nil {
		memory.Release()
		return nil, toStatus(err)
	}
	wanted := x.GetWanted()
	resp := &pb.RangeResponse{Header: s.header(res.Header, wanted), Kvs: fromKVs(res.KVs, wanted), More: res.More, Count: res.Count}
	if wanted {
		extension.Set(resp, &extension.RangeResponse{
			Filtered: true, Scanned: uint64(res.Scanned), Skipped: uint64(res.Skipped), Hint: res.Hint,
		})
	}
	s.releaseAfter(&memory, resp)
	return resp, nil
}
