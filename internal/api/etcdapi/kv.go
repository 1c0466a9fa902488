package etcdapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
)

// kvServer implements the service etcdserverpb.KV.
type kvServer struct {
	*API
	// With UnsafeKVServer, the build fails if etcd adds a method to the service that kvServer does
	// not implement.
	pb.UnsafeKVServer
}

// sizeSlack is the maximum encoded size of all fields of a put except key and value.
const sizeSlack = 64

// rangeReply contains the response to a range request, the response header, and the memory
// reservation for the result. They are in one struct so that a request needs only one allocation
// for them.
type rangeReply struct {
	turns   *workqueue.Queue // API.largeReads
	hasTurn bool
	resp    pb.RangeResponse
	header  pb.ResponseHeader
	memory  gate.ResultMemory
}

// Range returns keys.
func (s *kvServer) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	x, err := fieldsOf[extension.ReadRequest](r)
	if err != nil {
		return nil, err
	}
	if err := checkRange(r); err != nil {
		return nil, err
	}
	if x.GetDigest() != 0 {
		return s.digest(ctx, r, x)
	}
	if x.GetWhere() != "" {
		return s.find(ctx, r, x)
	}
	q := toRange(r, x.GetWanted())
	q.Level = readLevel(q, x)
	reply := &rangeReply{memory: s.resultMemory(ctx), turns: s.largeReads}
	defer reply.endTurn()
	res, err := reply.read(ctx, s.storeFor(x.GetWanted()), q)
	if err != nil {
		return nil, err
	}
	finishRange(r, &res, x.GetWanted())
	resp := &reply.resp
	resp.More, resp.Count = res.More, res.Count
	if reply.hasTurn && len(res.KVs) >= manyKeys {
		resp.ProtoReflect().SetUnknown(encodeKVs(res.KVs, x.GetWanted()))
	} else {
		resp.Kvs = fromKVs(res.KVs, x.GetWanted())
	}
	resp.Header = &reply.header
	s.fillHeader(resp.Header, res.Header, x.GetWanted())
	s.releaseAfter(&reply.memory, resp)
	return resp, nil
}

// readLevel returns the level of the read q, unless Concord's fields override it. x can be nil.
func readLevel(q kv.Range, x *extension.ReadRequest) kv.ReadLevel {
	if x == nil || x.Level == nil {
		return q.Level
	}
	return kv.ReadLevel(min(*x.Level, 255))
}

// putReply combines a response and its header in one allocation.
type putReply struct {
	resp   pb.PutResponse
	header pb.ResponseHeader
}

// Put writes one key.
func (s *kvServer) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	x, id, err := writeFields(r)
	if err != nil {
		return nil, err
	}
	if err := checkPut(r); err != nil {
		return nil, err
	}
	n := len(r.Key) + len(r.Value)
	if int64(n)+sizeSlack > s.limits.RequestBytes && int64(proto.Size(r)) > s.limits.RequestBytes {
		return nil, tooLarge(proto.Size(r), s.limits.RequestBytes)
	}
	t := kv.Txn{Success: make([]kv.Op, 1), ID: id}
	setPut(&t.Success[0], r, x)
	res, err := s.storeFor(x.GetWanted()).forSize(n).Txn(ctx, t)
	if err != nil {
		return nil, toStatus(err)
	}
	reply := new(putReply)
	reply.resp.Header = &reply.header
	s.fillHeader(&reply.header, res.Header, x.GetWanted())
	if prev := res.Ops[0].Prev; len(prev) > 0 {
		reply.resp.PrevKv = fromKV(new(mvccpb.KeyValue), &prev[0], x.GetWanted())
	}
	return &reply.resp, nil
}

// DeleteRange deletes keys.
func (s *kvServer) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	x, id, err := writeFields(r)
	if err != nil {
		return nil, err
	}
	if len(r.Key) == 0 {
		return nil, rpctypes.ErrGRPCEmptyKey
	}
	t := kv.Txn{Success: []kv.Op{toDelete(r)}, ID: id}
	memory := s.resultMemory(ctx)
	if r.PrevKv {
		t.Reserve = memory.Reserve
	}
	res, err := readResult(&memory, func() (kv.TxnResult, error) { return s.storeFor(x.GetWanted()).Txn(ctx, t) })
	if err != nil {
		return nil, err
	}
	resp := fromDelete(&res.Ops[0], x.GetWanted())
	resp.Header = s.header(res.Header, x.GetWanted())
	s.releaseAfter(&memory, resp)
	return resp, nil
}

// Txn runs a transaction.
func (s *kvServer) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	x, id, err := writeFields(r)
	if err != nil {
		return nil, err
	}
	if err := checkTxn(r, s.limits.Ops); err != nil {
		return nil, err
	}
	n := proto.Size(r)
	if int64(n) > s.limits.RequestBytes {
		return nil, tooLarge(n, s.limits.RequestBytes)
	}

	t, err := toTxn(r, x.GetWanted())
	if err != nil {
		return nil, err
	}
	t.ID = id
	memory := s.resultMemory(ctx)
	t.Reserve = memory.Reserve
	res, err := readResult(&memory, func() (kv.TxnResult, error) { return s.storeFor(x.GetWanted()).forSize(n).Txn(ctx, t) })
	if err != nil {
		return nil, err
	}
	resp := fromTxn(r, &res, x.GetWanted())
	resp.Header = s.header(res.Header, x.GetWanted())
	s.releaseAfter(&memory, resp)
	return resp, nil
}

// Compact discards history up to a revision. It returns when this member has applied the
// compaction. The member frees the memory later, in small steps. Compact does not wait for that,
// even if the request sets the field physical.
func (s *kvServer) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	x, err := fieldsOf[extension.Request](r)
	if err != nil {
		return nil, err
	}
	h, err := s.storeFor(x.GetWanted()).Compact(ctx, kv.Revision(r.Revision))
	if err != nil {
		return nil, toStatus(err)
	}
	return &pb.CompactionResponse{Header: s.header(h, x.GetWanted())}, nil
}
