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
	// keyCallShare limits these calls to 1/keyCallShare of the clients' memory, and the requests of
	// writes to as much again. A call that waits deep in the member has a larger stack, and needs
	// twice its [CallMemory]. With more calls, the garbage collector would run all the time.
	keyCallShare = 4
	// fewUnsent is the number of unsent responses that a connection can have while its client reads.
	fewUnsent = 32
	// opMemory estimates the bytes of one decoded comparison or operation of a transaction, without
	// its key and value.
	opMemory = 400
)

// BeginKeyCall admits a unary gRPC call that reads or writes keys. from may be nil. After a
// success, the caller must call EndKeyCall.
func (l *Limits) BeginKeyCall(from *Account) error {
	most := l.open.budget.Load() / keyCallShare / CallMemory
	// A call needs memory until its response is sent. Such calls delay only the connections that
	// have them, because a client can leave its responses unread.
	hasManyUnsent := from != nil && from.unsentCalls.Load() > fewUnsent
	waitsForClient := hasManyUnsent && most > 0 && l.keyCalls.Load()+l.unsentCalls.Load() >= most
	if !waitsForClient && acquire(&l.keyCalls, most) {
		return nil
	}
	l.limitReached("waiting", most)
	return etcdapi.StatusOf(kv.ErrOverloaded)
}

// EndKeyCall ends a call that [Limits.BeginKeyCall] has admitted.
func (l *Limits) EndKeyCall() { l.keyCalls.Add(-1) }

// AddUnsentCalls counts n more gRPC calls whose handlers have returned, and whose responses have
// not been sent. n can be negative.
func (c *Account) AddUnsentCalls(n int64) {
	c.unsentCalls.Add(n)
	c.limits.unsentCalls.Add(n)
}

// CheckWrite refuses a put or transaction of size bytes that [Limits.countWrite] would probably
// refuse. Decoding a flood of such writes would leave no CPU time for the admitted ones.
func (l *Limits) CheckWrite(size int64) error {
	if size <= smallRequest || size >= gate.SmallRequest {
		return nil
	}
	return l.checkWriteMemory(l.writeMemory.Load())
}

// checkWriteMemory refuses a write if the others have reached the limit. The last write may exceed
// it, so that one of any size can run.
func (l *Limits) checkWriteMemory(others int64) error {
	most := l.open.budget.Load() / keyCallShare
	if most > 0 && others >= most {
		l.limitReached("waiting", most)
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
		bytes := uncountedMemory(request)
		if bytes == 0 {
			return nil
		}
		held += bytes
		return l.checkWriteMemory(l.writeMemory.Add(bytes) - bytes)
	}
	return counting, func() { l.writeMemory.Add(-held) }
}

// uncountedMemory estimates the bytes of a decoded write that no other limit counts.
func uncountedMemory(request any) int64 {
	message, _ := request.(proto.Message)
	size := int64(proto.Size(message))
	txn, _ := request.(*pb.TxnRequest)
	ops := opMemory * countOps(txn)
	if size > gate.SmallRequest+smallRequest { // the limits of larger requests count their size
		return max(0, ops-size)
	}
	return max(0, ops+RequestCopies*(size-smallRequest))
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
