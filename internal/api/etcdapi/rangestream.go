package etcdapi

import (
	"bytes"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// firstChunk is the maximum number of keys in the first response of a streamed range read, as in
// etcd 3.7. The number then doubles or halves until a response has about maxChunk bytes.
const firstChunk = 10

// RangeStream sends a range in chunks, all read at the same revision. Only the last chunk sets the
// fields "header", "more" and "count".
func (s *kvServer) RangeStream(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	if err := s.checkLeader(stream.Context()); err != nil {
		return err
	}
	if err := checkRangeStream(r); err != nil {
		return err
	}
	x, err := fieldsOf[extension.ReadRequest](r)
	if err != nil {
		return err
	}
	// Send a count, a sorted result or a filtered result as a single chunk. etcd instead sorts each
	// chunk separately, and so can omit or repeat keys.
	if r.CountOnly || r.SortTarget != pb.RangeRequest_KEY || x.GetWhere() != "" {
		resp, err := s.Range(stream.Context(), r)
		if err != nil {
			return err
		}
		return stream.Send(&pb.RangeStreamResponse{RangeResponse: resp})
	}
	q := toRange(r, x.GetWanted())
	if x != nil && x.Level != nil {
		q.Level = kv.ReadLevel(min(*x.Level, 255))
	}
	return s.rangeChunks(stream, q, x.GetWanted())
}

func checkRangeStream(r *pb.RangeRequest) error {
	if err := checkRange(r); err != nil {
		return err
	}
	ascending := r.SortTarget == pb.RangeRequest_KEY && r.SortOrder == pb.RangeRequest_ASCEND
	if r.SortOrder != pb.RangeRequest_NONE && !ascending {
		return errNoSort
	}
	if r.MinModRevision|r.MaxModRevision|r.MinCreateRevision|r.MaxCreateRevision != 0 {
		return errNoFilters
	}
	return nil
}

func (s *kvServer) rangeChunks(stream pb.KV_RangeStreamServer, q kv.Range, wanted bool) error {
	left := q.Limit
	if left == 0 {
		left = math.MaxInt64
	}
	q.Limit = min(firstChunk, left)
	var first kv.RangeResult
	for {
		memory := s.resultMemory(stream.Context())
		q.Reserve = memory.Reserve
		res, err := readResult(&memory, func() (kv.RangeResult, error) { return s.storeFor(wanted).Range(stream.Context(), q) })
		if err != nil {
			return err
		}
		if first.Revision == 0 {
			// All chunks are read at the same revision. After the first read, this member has
			// applied that revision, so it can read the other chunks without a quorum.
			first = kv.RangeResult{Header: res.Header, Count: res.Count}
			q.Level, q.NoCount = kv.Eventual, true
			if q.Revision == 0 {
				q.Revision = res.Revision
			}
		}
		left -= int64(len(res.KVs))
		out := &pb.RangeResponse{Kvs: fromKVs(res.KVs, wanted)}
		done := !res.More || left == 0
		if done {
			out.Header, out.More, out.Count = s.header(first.Header, wanted), res.More, first.Count
		}
		s.releaseAfter(&memory, out)
		if err := stream.Send(&pb.RangeStreamResponse{RangeResponse: out}); err != nil || done {
			return err
		}
		q.Key = append(bytes.Clone(res.KVs[len(res.KVs)-1].Key), 0)
		q.Limit = min(nextLimit(q.Limit, sizeOf(res.KVs)), left)
	}
}

func nextLimit(limit int64, size int) int64 {
	switch {
	case size < maxChunk/2:
		return limit * 2
	case size > maxChunk*2:
		return max(limit/2, 1)
	}
	return limit
}

// sizeOf estimates the encoded size of kvs.
func sizeOf(kvs []kv.KeyValue) (n int) {
	const numbers = 32 // revisions, version, lease, lengths and tags
	for i := range kvs {
		n += len(kvs[i].Key) + len(kvs[i].Value) + numbers
	}
	return n
}
