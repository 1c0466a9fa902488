package client

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

func (c *Client) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if err := c.cfg.Limits.CheckRange(&r); err != nil {
		return kv.RangeResult{}, err
	}
	resp, err := call(ctx, c, readOnly, func(ctx context.Context, conn *connection, opts ...grpc.CallOption) (keysResponse, error) {
		resp, err := c.sendRange(ctx, conn, &r, opts)
		conn.observeRead(resp.KVs)
		return resp, err
	})
	if err != nil {
		return kv.RangeResult{}, err
	}
	if !pager.SameOrigin(ctx, r.Level, kv.ClusterID(resp.cluster), resp.Revision) {
		return kv.RangeResult{}, kv.Errorf(kv.OutOfRange, "%w since the first page was read", keymirror.ErrReplaced)
	}
	if serverKind(c.server.Load()) == etcdServer {
		pager.MarkEtcd(ctx)
	}
	return resp.RangeResult, nil
}

// sendRange sends a read on the [combinedStream]. If that is not possible, it sends the read as a
// unary call.
func (c *Client) sendRange(ctx context.Context, conn *connection, r *kv.Range, opts []grpc.CallOption) (keysResponse, error) {
	if conn.expectsSmallResult(r) && len(r.Key)+len(r.End) <= extension.MaxItemBytes {
		resp, err := c.combineKeys(ctx, conn, extension.KindRange, func(b []byte) []byte { return appendRange(b, r) }, r.KeysOnly, opts)
		if !errors.Is(err, errNotSent) {
			return resp, err
		}
	}
	resp, err := pb.NewKVClient(conn).Range(ctx, rangeRequest(r), opts...)
	if err != nil {
		return keysResponse{}, err
	}
	return keysResponse{RangeResult: toRange(r, resp, c.header(resp.Header)), cluster: resp.Header.GetClusterId()}, nil
}

// combineKeys sends a put or a read on the [combinedStream]; see [connection.combine].
func (c *Client) combineKeys(
	ctx context.Context, conn *connection, kind extension.ItemKind, encode func([]byte) []byte, keysOnly bool, opts []grpc.CallOption,
) (resp keysResponse, err error) {
	err = conn.combine(ctx, kind, encode, func(b []byte) bool { return resp.decode(b, keysOnly) }, opts)
	if err == nil {
		c.observeServer(concordServer, resp.cluster)
	}
	return resp, err
}

// Txn implements [kv.KV]. If t has no request ID, the client adds one, so that it can retry the
// transaction. [Config.NoRequestIDs] disables this.
func (c *Client) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if _, err := c.cfg.Limits.CheckTxn(&t); err != nil {
		return kv.TxnResult{}, err
	}
	if hasTTL(&t) {
		if err := c.requireConcord(ctx, "a TTL on a key"); err != nil {
			return kv.TxnResult{}, err
		}
	}
	again := retryOnConcord
	switch {
	case t.ReadOnly() && t.ID.IsZero():
		again = readOnly
	case !t.ID.IsZero(): // the caller has chosen the request ID
	case c.cfg.NoRequestIDs:
		again = neverRetry
	default:
		id, done := c.ids.next()
		defer done()
		t.ID = id
	}
	if len(t.Compare) == 0 && len(t.Success) == 1 {
		switch op := &t.Success[0]; op.Kind {
		case kv.OpPut:
			return c.put(ctx, op, t.ID, again)
		case kv.OpDelete:
			return c.delete(ctx, op, t.ID, again)
		}
	}
	req := fromTxn(&t)
	extension.Set(req, writeFields(t.ID))
	resp, err := call(ctx, c, again, unary(pb.NewKVClient, pb.KVClient.Txn, req))
	if err != nil {
		return kv.TxnResult{}, err
	}
	return toTxn(&t, resp, c.header(resp.Header)), nil
}

// put executes a transaction with a single put as a Put request, which is cheaper.
func (c *Client) put(ctx context.Context, op *kv.Op, id kv.RequestID, again retryPolicy) (kv.TxnResult, error) {
	return call(ctx, c, again, func(ctx context.Context, conn *connection, opts ...grpc.CallOption) (kv.TxnResult, error) {
		if len(op.Key)+len(op.Value) <= extension.MaxItemBytes {
			resp, err := c.combineKeys(ctx, conn, extension.KindPut, func(b []byte) []byte { return appendPut(b, op, id) }, false, opts)
			if !errors.Is(err, errNotSent) {
				return putResult(resp.Header, resp.KVs), err
			}
		}
		resp, err := pb.NewKVClient(conn).Put(ctx, fromPut(op, writeFields(id)), opts...)
		if err != nil {
			return kv.TxnResult{}, err
		}
		return putResult(c.header(resp.Header), prevOf(resp)), nil
	})
}

func putResult(h kv.Header, prev []kv.KeyValue) kv.TxnResult {
	return kv.TxnResult{Header: h, Succeeded: true, Ops: []kv.OpResult{{Kind: kv.OpPut, Prev: prev}}}
}

// delete executes a transaction with a single delete as a DeleteRange request, which is cheaper.
func (c *Client) delete(ctx context.Context, op *kv.Op, id kv.RequestID, again retryPolicy) (kv.TxnResult, error) {
	req := fromDelete(op)
	extension.Set(req, writeFields(id))
	resp, err := call(ctx, c, again, unary(pb.NewKVClient, pb.KVClient.DeleteRange, req))
	if err != nil {
		return kv.TxnResult{}, err
	}
	return kv.TxnResult{
		Header: c.header(resp.Header), Succeeded: true,
		Ops: []kv.OpResult{{Kind: kv.OpDelete, Deleted: resp.Deleted, Prev: toKVs(resp.PrevKvs)}},
	}, nil
}

// hasTTL reports whether t or a nested transaction contains a put with a TTL.
func hasTTL(t *kv.Txn) bool {
	for _, ops := range [...][]kv.Op{t.Success, t.Failure} {
		for i := range ops {
			op := &ops[i]
			if op.Kind == kv.OpPut && op.TTL > 0 {
				return true
			}
			if op.Kind == kv.OpTxn && hasTTL(op.Txn) {
				return true
			}
		}
	}
	return false
}

func (c *Client) Compact(ctx context.Context, rev kv.Revision) (kv.Header, error) {
	req := &pb.CompactionRequest{Revision: int64(rev)}
	extension.Set(req, &extension.Request{Wanted: true})
	resp, err := call(ctx, c, neverRetry, unary(pb.NewKVClient, pb.KVClient.Compact, req))
	if err != nil {
		return kv.Header{}, err
	}
	return c.header(resp.Header), nil
}

// RevisionAgo returns the revision that the store had in the past. For example, if ago is one hour,
// it returns the revision of one hour ago. The result can be up to a few seconds older than
// requested. If that revision is no longer retained, the error has the code [kv.OutOfRange].
func (c *Client) RevisionAgo(ctx context.Context, ago time.Duration) (kv.Revision, error) {
	if ago < 0 {
		return 0, kv.Errorf(kv.InvalidArgument, "invalid duration %v: must not be negative", ago)
	}
	query := url.Values{"at": {fmt.Sprintf("%dms", max(1, ago.Milliseconds()))}}
	res, err := sendTo(ctx, c, &wire.GetRevision, "", query, wire.None{})
	return res.Revision, err
}

// Get returns the value of a key. It returns [kv.ErrKeyNotFound] if the key does not exist.
func (c *Client) Get(ctx context.Context, key string, level kv.ReadLevel) (kv.KeyValue, error) {
	return kv.Get(ctx, c, key, level)
}

// Put sets the value of a key. See [kv.WithTTL], [kv.WithLease] and [kv.WithPrev].
func (c *Client) Put(ctx context.Context, key, value string, opts ...kv.PutOption) (kv.PutResult, error) {
	return kv.Put(ctx, c, key, value, opts...)
}

// Delete deletes a key. Deleting a key that does not exist is not an error.
func (c *Client) Delete(ctx context.Context, key string) (kv.DeleteResult, error) {
	return kv.Delete(ctx, c, key)
}
