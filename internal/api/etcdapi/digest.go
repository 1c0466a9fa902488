package etcdapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/keys/digest"
	"github.com/concord-kv/concord/internal/keys/filter"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// digestKeys limits the keys of one hash. The pager also limits their size, so that a request costs
// no more than the read of one page.
const digestKeys = 5000

// digest serves a range request that asks for the hash of the first keys of its range.
func (s *kvServer) digest(ctx context.Context, r *pb.RangeRequest, x *extension.ReadRequest) (*pb.RangeResponse, error) {
	scope := digest.Scope(x.Digest)
	if scope != digest.WholeKeys && scope != digest.OnlyValues {
		return nil, errExtension
	}
	ctx, err := s.authorize(ctx, anyUser)
	if err != nil {
		return nil, err
	}
	asked := toRange(r, true)
	q := kv.Range{Key: asked.Key, End: asked.End, Revision: asked.Revision, Level: readLevel(asked, x), Limit: digestKeys}
	memory := s.resultMemory(ctx)
	defer memory.Release()
	q.Reserve = memory.Reserve
	var store pager.Reader = s.store.atOnce()
	if x.Where != "" {
		where, err := s.compileFilter(ctx, x.Where, q)
		if err != nil {
			return nil, toStatus(err)
		}
		q.Reserve = reserveForSearch(&memory)
		store = pager.ReaderFunc(func(ctx context.Context, page kv.Range) (kv.RangeResult, error) {
			if err := page.Reserve(0); err != nil {
				return kv.RangeResult{}, err
			}
			res, err := filter.Find(ctx, s.store.atOnce(), page, where)
			return res.RangeResult, err
		})
	}
	pages := pager.Pager{Store: store, Rest: q}
	page, err := readResult(&memory, func() (kv.RangeResult, error) { return pages.Next(ctx, 0) })
	if err != nil {
		return nil, err
	}
	sum := digest.OfAll(len(page.KVs), func(i int) digest.Sum { return digest.Of(&page.KVs[i], scope) })
	resp := &pb.RangeResponse{Header: s.header(pages.Header, x.Wanted), More: page.More, Count: int64(len(page.KVs))}
	extension.Set(resp, &extension.RangeResponse{Filtered: x.Where != "", Digest: sum[:]})
	return resp, nil
}
