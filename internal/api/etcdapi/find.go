package etcdapi

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/keys/filter"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// compileFilter compiles the filter of a call that reads or watches r.
func (a *API) compileFilter(ctx context.Context, where string, r kv.Range) (*filter.Filter, error) {
	return a.filters.CompileFor(ctx, a.store.atOnce(), fmt.Sprint(OriginOf(ctx).Addr), where, r)
}

// reserveForSearch returns a [kv.Range.Reserve] for the matches of a search. It also reserves
// memory for the page that is being searched.
func reserveForSearch(memory *gate.ResultMemory) func(matches int64) error {
	return func(matches int64) error { return memory.Grow(pager.MaxBytes + matches) }
}

// find serves a range request with a filter.
func (s *kvServer) find(ctx context.Context, r *pb.RangeRequest, x *extension.ReadRequest) (*pb.RangeResponse, error) {
	ctx, err := s.authorize(ctx, anyUser)
	if err != nil {
		return nil, err
	}
	q := toRange(r, true)
	q.Level = readLevel(q, x)
	where, err := s.compileFilter(ctx, x.Where, q)
	if err != nil {
		return nil, toStatus(err)
	}
	memory := s.resultMemory(ctx)
	q.Reserve = reserveForSearch(&memory)
	res, err := readResult(&memory, func() (filter.Result, error) {
		if err := q.Reserve(0); err != nil {
			return filter.Result{}, err
		}
		return filter.Find(ctx, s.store.atOnce(), q, where)
	})
	if err != nil {
		return nil, err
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
