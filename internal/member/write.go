package member

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/layout/requestid"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// commandBuffers contains buffers for encoding commands. A buffer can be reused after a proposal,
// because the replica copies each command.
var commandBuffers = sync.Pool{New: func() any { return new([]byte) }}

const maxPooledBuffer = 256 << 10

// propose appends a command to the Raft log and returns its result after this member has applied
// it. c, which can be nil, records the timing of the API call.
func (n *Node) propose(ctx context.Context, c *events.Call, encode func([]byte) []byte) (any, error) {
	return n.proposeDelayed(ctx, c, 0, encode)
}

// proposeDelayed is like [Node.propose], but the command may wait for other commands in order to
// share a log entry with them. The parameter delay is the longest such wait.
func (n *Node) proposeDelayed(ctx context.Context, c *events.Call, delay time.Duration, encode func([]byte) []byte) (any, error) {
	buf := commandBuffers.Get().(*[]byte)
	cmd := n.appendTrailers(ctx, c, encode((*buf)[:0]))
	result, err := n.submit(ctx, c, cmd, delay)
	if cap(cmd) <= maxPooledBuffer {
		*buf = cmd
		commandBuffers.Put(buf)
	}
	if err != nil {
		return nil, mapError(err)
	}
	if err, ok := result.(error); ok {
		return nil, err
	}
	return result, nil
}

// appendTrailers appends metadata to a command: the caller's identity, the details of who made the
// change and why ([kv.Author]), and the trace context.
func (n *Node) appendTrailers(ctx context.Context, c *events.Call, cmd []byte) []byte {
	cmd = machine.AppendCaller(cmd, 0, n.Caller(ctx))
	if n.machine.ClusterLevel() >= machine.HistoryLevel {
		cmd = n.machine.AppendAuthor(cmd, kv.AuthorOf(ctx))
	}
	return c.AppendTrace(cmd)
}

// submit proposes a command and returns its result. It fails without proposing if the cluster's
// feature level is too low for the command.
func (n *Node) submit(ctx context.Context, c *events.Call, cmd []byte, delay time.Duration) (any, error) {
	if n.service.quarantined.Load() {
		return nil, n.stopReason()
	}
	if err := cmp.Or(n.machine.CheckProposable(cmd), n.checkBlocked(), n.checkDirectory()); err != nil {
		return nil, err
	}
	result, timing, err := n.replica.ProposeTimed(ctx, cmd, delay)
	if c != nil {
		c.Timing = timing
	}
	if err == nil && n.hasDifference() {
		// While the proposal was pending, this member's data was found to differ from the
		// majority's. Its result may be wrong, so report an unknown outcome.
		return nil, kv.ErrUnavailable
	}
	return result, err
}

func (n *Node) proposeHeader(ctx context.Context, c *events.Call, encode func([]byte) []byte) (kv.Header, error) {
	if err := n.conflictError(); err != nil {
		return kv.Header{}, err
	}
	result, err := n.propose(ctx, c, encode)
	if err != nil {
		return kv.Header{}, err
	}
	if h, ok := result.(*kv.Header); ok {
		return *h, nil
	}
	return kv.Header{}, unexpectedResult(result)
}

// headerCall proposes a command and returns the response header. Observers receive an API event.
func (n *Node) headerCall(ctx context.Context, op observe.Op, encode func([]byte) []byte) (kv.Header, error) {
	c := n.events.Begin(ctx, new(events.Call), op)
	h, err := n.proposeHeader(ctx, c, encode)
	if c != nil {
		c.Revision = int64(h.Revision)
		n.events.End(ctx, c, err)
	}
	return h, err
}

func unexpectedResult(result any) error {
	return kv.Errorf(kv.Internal, "command returned an unexpected result type %T", result)
}

func (n *Node) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	c := n.events.Begin(ctx, new(events.Call), observe.OpTxn)
	size, err := n.cfg.Limits.CheckTxn(&t)
	if c != nil { // before the transaction runs, while t is in the CPU cache
		c.SetTxn(&t, size)
		if t.ReadOnly() {
			c.Level = txnLevel(&t).String()
		}
	}
	var res kv.TxnResult
	if err == nil {
		res, err = n.runTxn(ctx, c, &t, size)
		if err != nil {
			n.doctor.SampleTxn(ctx, &t, nil)
		} else {
			n.doctor.SampleTxn(ctx, &t, &res)
		}
	}
	if c != nil {
		c.Revision = int64(res.Revision)
		n.events.End(ctx, c, err)
	}
	return res, err
}

func (n *Node) runTxn(ctx context.Context, c *events.Call, t *kv.Txn, size int64) (kv.TxnResult, error) {
	if t.ReadOnly() {
		return n.readTxn(ctx, t)
	}
	if err := n.conflictError(); err != nil {
		return kv.TxnResult{}, err
	}
	measuresResult := t.Reserve != nil && returnsKeys(t)
	registers := servicekey.Registers(t.Success) || servicekey.Registers(t.Failure)
	// Check the caller's permissions now if keys will be read before the proposal, either to
	// measure the result's size or to register a service instance. Those reads check no
	// permissions, and could reveal forbidden keys.
	if measuresResult || registers {
		if err := n.authorizeEarly(ctx, t); err != nil {
			return kv.TxnResult{}, err
		}
	}
	if err := n.checkSpace(ctx, t, size); err != nil {
		return kv.TxnResult{}, err
	}
	if measuresResult {
		if err := n.reserveResult(t); err != nil {
			return kv.TxnResult{}, err
		}
	}
	if requestid.IsFingerprint(t.ID.Seq) && n.machine.Settings().Level < machine.Level4 {
		t.ID.Seq = 1
	}
	write := n.writeTxn
	if size > machine.DirectBytes {
		write = n.largeTxn
	} else if registers {
		write = n.registerTxn
	}
	for { // a member that receives ErrSchemasChanged has applied the new schemas
		res, err := write(ctx, c, t, size)
		if !errors.Is(err, machine.ErrSchemasChanged) {
			return res, err
		}
	}
}

// returnsKeys reports whether the result of t can contain keys and values.
func returnsKeys(t *kv.Txn) bool {
	for _, ops := range [...][]kv.Op{t.Success, t.Failure} {
		for i := range ops {
			op := &ops[i]
			if op.PrevKV || op.Kind == kv.OpRange {
				return true
			}
			if op.Kind == kv.OpTxn && returnsKeys(op.Txn) {
				return true
			}
		}
	}
	return false
}

// reserveResult reserves memory for the result of the transaction by calling t.Reserve.
func (n *Node) reserveResult(t *kv.Txn) error {
	view := n.machine.View()
	defer view.Close()
	return view.ReserveResult(t)
}

// writeTxn replicates a transaction as one command.
func (n *Node) writeTxn(ctx context.Context, c *events.Call, t *kv.Txn, size int64) (kv.TxnResult, error) {
	check, err := n.checkRules(ctx, t, size)
	if err != nil {
		return kv.TxnResult{}, err
	}
	buf := commandBuffers.Get().(*[]byte)
	cmd := n.appendTrailers(ctx, c, check.Append(machine.EncodeTxn((*buf)[:0], t)))
	result, err := n.submit(ctx, c, cmd, 0)
	if cap(cmd) <= maxPooledBuffer {
		*buf = cmd
		commandBuffers.Put(buf)
	}
	if err != nil {
		return kv.TxnResult{}, mapError(err)
	}
	res, err := txnResult(result)
	return res, n.rules.Explain(&check, err)
}

func txnResult(result any) (kv.TxnResult, error) {
	switch r := result.(type) {
	case *kv.TxnResult:
		return *r, nil
	case error:
		return kv.TxnResult{}, r
	}
	return kv.TxnResult{}, unexpectedResult(result)
}

// authorizeTxn returns an error if the caller lacks a permission for t in the current state of this
// member. The state machine checks this again when it executes t.
func (n *Node) authorizeTxn(ctx context.Context, t *kv.Txn) error {
	view := n.machine.ViewAs(n.Caller(ctx))
	defer view.Close()
	return view.AuthorizeTxn(t)
}

// authorizeEarly checks the caller's permissions for a transaction before it is proposed.
func (n *Node) authorizeEarly(ctx context.Context, t *kv.Txn) error {
	if n.authorizeTxn(ctx, t) == nil {
		return nil
	}
	// The local permissions may be outdated. Apply all committed entries and check again.
	if err := n.barrier(ctx, kv.Strong); err != nil {
		return err
	}
	return n.authorizeTxn(ctx, t)
}

func (n *Node) Compact(ctx context.Context, rev kv.Revision) (kv.Header, error) {
	if rev < 0 {
		return kv.Header{}, &kv.CompactedError{Compacted: n.machine.CompactRevision()}
	}
	return n.headerCall(ctx, observe.OpCompact, func(dst []byte) []byte { return machine.EncodeCompact(dst, rev) })
}

// Put sets the value of a key.
func (n *Node) Put(ctx context.Context, key, value string, opts ...kv.PutOption) (kv.PutResult, error) {
	return kv.Put(ctx, n, key, value, opts...)
}

// Delete deletes a key. Deleting a key that does not exist is not an error.
func (n *Node) Delete(ctx context.Context, key string) (kv.DeleteResult, error) {
	return kv.Delete(ctx, n, key)
}
