package etcdapi

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/kv"
)

// txnReply converts a transaction result to etcd's response. As in etcd, each operation reports its
// own revision. Operations before the first change of a key report the old revision. All others
// report the new revision.
type txnReply struct {
	wanted bool // see extension.Request
	// revision is the revision for the response header of the current operation.
	revision kv.Revision
	changed  bool
}

// fromTxn converts the result of a transaction to etcd's response, without the header. If wanted is
// true, the response includes the fields that Concord adds to etcd's API.
func fromTxn(r *pb.TxnRequest, t *kv.TxnResult, wanted bool) *pb.TxnResponse {
	reply := txnReply{wanted: wanted, revision: t.Revision}
	if changes(t) {
		reply.revision--
	}
	return reply.txn(r, t)
}

func changes(t *kv.TxnResult) bool {
	for i := range t.Ops {
		switch o := &t.Ops[i]; o.Kind {
		case kv.OpPut:
			return true
		case kv.OpDelete:
			if o.Deleted > 0 {
				return true
			}
		case kv.OpTxn:
			if changes(o.Txn) {
				return true
			}
		}
	}
	return false
}

func (a *txnReply) txn(r *pb.TxnRequest, t *kv.TxnResult) *pb.TxnResponse {
	resp := &pb.TxnResponse{Succeeded: t.Succeeded}
	ops := r.Success
	if !t.Succeeded {
		ops = r.Failure
	}
	if len(t.Ops) == 0 {
		return resp
	}
	resp.Responses = make([]*pb.ResponseOp, len(t.Ops))
	for i := range t.Ops {
		resp.Responses[i] = a.op(ops[i], &t.Ops[i])
	}
	return resp
}

func (a *txnReply) op(r *pb.RequestOp, o *kv.OpResult) *pb.ResponseOp {
	switch o.Kind {
	case kv.OpPut:
		resp := fromPut(o, a.wanted)
		resp.Header = a.header(true)
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponsePut{ResponsePut: resp}}
	case kv.OpDelete:
		resp := fromDelete(o, a.wanted)
		resp.Header = a.header(o.Deleted > 0)
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: resp}}
	case kv.OpRange:
		finishRange(r.GetRequestRange(), o.Range, a.wanted)
		resp := fromRange(o.Range, a.wanted)
		resp.Header = a.header(false)
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: resp}}
	}
	resp := a.txn(r.GetRequestTxn(), o.Txn)
	resp.Header = new(pb.ResponseHeader) // empty, as in etcd
	return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: resp}}
}

// header returns the response header of one operation. changed reports whether this
// operation changed data.
func (a *txnReply) header(changed bool) *pb.ResponseHeader {
	if changed && !a.changed {
		a.changed = true
		a.revision++
	}
	return &pb.ResponseHeader{Revision: int64(a.revision)}
}
