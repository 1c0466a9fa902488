package etcdapi

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// toRange converts a valid request to a [kv.Range]. Pass true if the client has requested Concord's
// API extensions.
func toRange(r *pb.RangeRequest, wanted bool) kv.Range {
	// Ignore a negative limit or revision, as etcd does outside of transactions. The sort enums can
	// be cast, because they have the same numbers in both packages.
	q := kv.Range{
		Key: r.Key, End: r.RangeEnd,
		Revision:  kv.Revision(max(r.Revision, 0)),
		Limit:     max(r.Limit, 0),
		Sort:      kv.Sort{By: kv.SortTarget(r.SortTarget), Order: kv.SortOrder(r.SortOrder)},
		MinMod:    kv.Revision(r.MinModRevision),
		MaxMod:    kv.Revision(r.MaxModRevision),
		MinCreate: kv.Revision(r.MinCreateRevision),
		MaxCreate: kv.Revision(r.MaxCreateRevision),
		KeysOnly:  r.KeysOnly,
		CountOnly: r.CountOnly,
	}
	if r.Serializable {
		q.Level = kv.Eventual
	}
	if limitsBeforeSort(r, wanted) {
		q.Sort, q.KeysOnly = kv.Sort{}, false
		q.Limit += min(1, math.MaxInt64-q.Limit) // one more, to know whether there are more keys
	}
	return q
}

// limitsBeforeSort reports whether to apply the request's limit before sorting, as etcd does for
// some requests.
//
// Source: etcd 3.7, server/etcdserver/txn/range.go, rangeLimit.
func limitsBeforeSort(r *pb.RangeRequest, wanted bool) bool {
	// wanted is true if the client has asked for Concord's extensions. For such a client, the keys
	// are always sorted before the limit is applied.
	return !wanted && r.Limit > 0 && r.SortOrder == pb.RangeRequest_NONE && r.SortTarget != pb.RangeRequest_KEY &&
		r.MinModRevision|r.MaxModRevision|r.MinCreateRevision|r.MaxCreateRevision == 0
}

func finishRange(r *pb.RangeRequest, res *kv.RangeResult, wanted bool) {
	if !limitsBeforeSort(r, wanted) {
		return
	}
	slices.SortStableFunc(res.KVs, ascending[r.SortTarget])
	if int64(len(res.KVs)) > r.Limit {
		res.KVs, res.More = res.KVs[:r.Limit], true
	}
	if r.KeysOnly {
		for i := range res.KVs {
			res.KVs[i].Value = nil
		}
	}
}

var ascending = map[pb.RangeRequest_SortTarget]func(a, b kv.KeyValue) int{
	pb.RangeRequest_VERSION: func(a, b kv.KeyValue) int { return cmp.Compare(a.Version, b.Version) },
	pb.RangeRequest_CREATE:  func(a, b kv.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) },
	pb.RangeRequest_MOD:     func(a, b kv.KeyValue) int { return cmp.Compare(a.ModRevision, b.ModRevision) },
	pb.RangeRequest_VALUE:   func(a, b kv.KeyValue) int { return bytes.Compare(a.Value, b.Value) },
}

func setPut(op *kv.Op, r *pb.PutRequest, x *extension.WriteRequest) {
	op.Kind, op.Key, op.Value, op.Lease, op.TTL = kv.OpPut, r.Key, r.Value, kv.LeaseID(r.Lease), ttlOf(x)
	op.PrevKV, op.IgnoreValue, op.IgnoreLease = r.PrevKv, r.IgnoreValue, r.IgnoreLease
	op.Expires = kv.Time(min(x.GetExpiresMs(), math.MaxInt64))
}

func toDelete(r *pb.DeleteRangeRequest) kv.Op {
	return kv.Op{Kind: kv.OpDelete, Key: r.Key, End: r.RangeEnd, PrevKV: r.PrevKv}
}

// toTxn converts r to a [kv.Txn]. Call it only if checkTxn has accepted r.
func toTxn(r *pb.TxnRequest, wanted bool) (t kv.Txn, err error) {
	if len(r.Compare) > 0 {
		t.Compare = make([]kv.Compare, len(r.Compare))
	}
	for i, c := range r.Compare {
		t.Compare[i] = toCompare(c)
	}
	if t.Success, err = toOps(r.Success, wanted); err != nil {
		return kv.Txn{}, err
	}
	t.Failure, err = toOps(r.Failure, wanted)
	return t, err
}

func toOps(ops []*pb.RequestOp, wanted bool) ([]kv.Op, error) {
	if len(ops) == 0 {
		return nil, nil
	}
	out := make([]kv.Op, len(ops))
	for i, op := range ops {
		switch o := op.Request.(type) {
		case *pb.RequestOp_RequestPut:
			own, err := fieldsOf[extension.WriteRequest](o.RequestPut)
			if err != nil {
				return nil, err
			}
			setPut(&out[i], o.RequestPut, own)
		case *pb.RequestOp_RequestDeleteRange:
			out[i] = toDelete(o.RequestDeleteRange)
		case *pb.RequestOp_RequestRange:
			q := toRange(o.RequestRange, wanted)
			out[i] = kv.Op{Kind: kv.OpRange, Range: &q}
		case *pb.RequestOp_RequestTxn:
			t, err := toTxn(o.RequestTxn, wanted)
			if err != nil {
				return nil, err
			}
			out[i] = kv.Op{Kind: kv.OpTxn, Txn: &t}
		}
	}
	return out, nil
}

// toCompare converts c to a [kv.Compare]. As in etcd, the operand is 0 if it is missing or if its
// type does not match c.Target.
func toCompare(c *pb.Compare) kv.Compare {
	if uint32(c.Target) > uint32(pb.Compare_LEASE) || uint32(c.Result) > uint32(pb.Compare_NOT_EQUAL) {
		return unknownCompare(c)
	}
	out := kv.Compare{
		Key: c.Key, End: c.RangeEnd,
		Target: kv.CompareTarget(c.Target), Relation: kv.Relation(c.Result),
	}
	switch u := c.TargetUnion.(type) {
	case *pb.Compare_Version:
		out.Number = number(c, pb.Compare_VERSION, u.Version)
	case *pb.Compare_CreateRevision:
		out.Number = number(c, pb.Compare_CREATE, u.CreateRevision)
	case *pb.Compare_ModRevision:
		out.Number = number(c, pb.Compare_MOD, u.ModRevision)
	case *pb.Compare_Lease:
		out.Number = number(c, pb.Compare_LEASE, u.Lease)
	case *pb.Compare_Value:
		if c.Target == pb.Compare_VALUE {
			out.Value = u.Value
		}
	}
	return out
}

// unknownCompare converts a comparison whose target or relation is unknown. It returns a valid
// comparison that has the same result as c has in etcd. Source: etcd 3.7,
// server/etcdserver/txn/txn.go, compareKV.
func unknownCompare(c *pb.Compare) kv.Compare {
	out := kv.Compare{Key: c.Key, End: c.RangeEnd, Target: kv.CompareVersion, Relation: kv.Greater, Number: -1} // always true
	switch {
	case c.Target == pb.Compare_VALUE:
		out.Number = 0 // true if the key exists
	case uint32(c.Result) <= uint32(pb.Compare_NOT_EQUAL) && c.Result != pb.Compare_EQUAL:
		out.Relation = kv.Less // always false
	}
	return out
}

func number(c *pb.Compare, want pb.Compare_CompareTarget, n int64) int64 {
	if c.Target != want {
		return 0
	}
	return n
}

func fromKV(p *mvccpb.KeyValue, k *kv.KeyValue, wanted bool) *mvccpb.KeyValue {
	p.Key, p.Value, p.Version, p.Lease = k.Key, k.Value, k.Version, int64(k.Lease)
	p.CreateRevision, p.ModRevision = int64(k.CreateRevision), int64(k.ModRevision)
	if wanted && k.Expires != 0 {
		extension.Set(p, &extension.KeyValue{ExpiresMs: uint64(k.Expires)})
	}
	return p
}

// fromKVs converts key-value pairs to etcd's messages. Pass true to include Concord's extension
// fields.
func fromKVs(kvs []kv.KeyValue, wanted bool) []*mvccpb.KeyValue {
	if len(kvs) == 0 {
		return nil
	}
	// Allocate all messages at once, instead of one per key.
	block, out := make([]mvccpb.KeyValue, len(kvs)), make([]*mvccpb.KeyValue, len(kvs))
	for i := range kvs {
		out[i] = fromKV(&block[i], &kvs[i], wanted)
	}
	return out
}

func fromRange(r *kv.RangeResult, wanted bool) *pb.RangeResponse {
	return &pb.RangeResponse{Kvs: fromKVs(r.KVs, wanted), More: r.More, Count: r.Count}
}

func fromDelete(r *kv.OpResult, wanted bool) *pb.DeleteRangeResponse {
	return &pb.DeleteRangeResponse{Deleted: r.Deleted, PrevKvs: fromKVs(r.Prev, wanted)}
}

func fromPut(r *kv.OpResult, wanted bool) *pb.PutResponse {
	resp := new(pb.PutResponse)
	if len(r.Prev) > 0 {
		resp.PrevKv = fromKV(new(mvccpb.KeyValue), &r.Prev[0], wanted)
	}
	return resp
}
