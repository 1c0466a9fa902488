package limits

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

// One connection can carry thousands of unary gRPC calls that read or write keys. Without a limit
// of their own, they would use up the clients' memory, and the server would close the connection
// with its watches and leases.
const (
	// keyCallShare limits these calls to 1/keyCallShare of the clients' memory.
	keyCallShare = 2
	// fewUnsent is the number of unsent responses that a connection can have while its client reads.
	fewUnsent = 32
	// opMemory estimates the bytes of one decoded comparison or operation of a transaction, without
	// its key and value.
	opMemory = 400
)

// BeginKeyCall admits a unary gRPC call that reads or writes keys. from may be nil. After a
// success, the caller must call EndKeyCall.
func (l *Limits) BeginKeyCall(from *Account) error {
	// A call needs memory until its response is sent. Such calls delay only the connections that
	// have them, because a client can leave its responses unread.
	var unsent int64
	if from != nil && from.unsentCalls.Load() > fewUnsent {
		unsent = l.unsentCalls.Load() * CallMemory
	}
	return l.addKeyMemory(CallMemory, unsent)
}

// EndKeyCall ends a call that [Limits.BeginKeyCall] has admitted.
func (l *Limits) EndKeyCall() { l.keyMemory.Add(-CallMemory) }

// AddUnsentCalls counts n more gRPC calls whose handlers have returned, and whose responses have
// not been sent. n can be negative.
func (c *Account) AddUnsentCalls(n int64) {
	c.unsentCalls.Add(n)
	c.limits.unsentCalls.Add(n)
}

// addKeyMemory counts bytes, unless the calls for keys and the bytes of other have reached the
// limit. The last call may exceed it, so that a call of any size can run.
func (l *Limits) addKeyMemory(bytes, other int64) error {
	most := l.open.budget.Load() / keyCallShare
	before := l.keyMemory.Add(bytes) - bytes
	if most > 0 && before+other >= most {
		l.keyMemory.Add(-bytes)
		l.limitReached("waiting", most/CallMemory)
		return etcdapi.StatusOf(kv.ErrOverloaded)
	}
	return nil
}

// countWrite wraps the decoder of a put or transaction, and counts the memory of the request
// before the member has done anything with it. The caller must call release when the call ends.
func (l *Limits) countWrite(decode func(any) error) (_ func(any) error, release func()) {
	var held int64
	counting := func(request any) error {
		if err := decode(request); err != nil {
			return err
		}
		bytes := writeMemory(request)
		if bytes == 0 {
			return nil
		}
		if err := l.addKeyMemory(bytes, 0); err != nil {
			return err
		}
		held += bytes
		return nil
	}
	return counting, func() { l.keyMemory.Add(-held) }
}

// writeMemory estimates the bytes that a decoded request needs. It returns 0 if [CallMemory]
// includes them, or if the request is large enough for the limits of larger requests.
func writeMemory(request any) int64 {
	message, _ := request.(proto.Message)
	size := int64(proto.Size(message))
	txn, _ := request.(*pb.TxnRequest)
	bytes := RequestCopies*size + opMemory*countOps(txn)
	if bytes <= RequestCopies*smallRequest || size >= gate.SmallRequest {
		return 0
	}
	return bytes
}

// countOps counts the comparisons and operations of txn, which may be nil.
func countOps(txn *pb.TxnRequest) int64 {
	if txn == nil {
		return 0
	}
	count := int64(len(txn.Compare))
	for _, ops := range [...][]*pb.RequestOp{txn.Success, txn.Failure} {
		for _, op := range ops {
			count += 1 + countOps(op.GetRequestTxn())
		}
	}
	return count
}
