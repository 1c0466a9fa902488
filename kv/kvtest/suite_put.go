package kvtest

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/concord-kv/concord/kv"
)

const longTTL = time.Hour

// shortTTL is a TTL whose expiry a test waits for.
const shortTTL = 50 * time.Millisecond

func putCases() []testCase {
	return []testCase{
		{"previous key", putPrevious},
		{"ignore value", putIgnoreValue},
		{"ignore lease", putIgnoreLease},
		{"empty value", putEmpty},
		{"large value", putLarge},
		{"TTL sets a deadline", putTTL},
		{"put without a TTL removes it", putTTLCleared},
		{"key expires", putTTLExpires},
		{"put replaces the TTL", putTTLRenewed},
		{"put keeps the expiry time", putExpires},
	}
}

func putPrevious(e *testEnv) {
	if prev := e.put("a", "1", kv.WithPrev()).Prev; prev != nil {
		e.Errorf("the event for a new key contains a previous key-value pair: %s", renderKey(*prev))
	}
	if prev := e.put("a", "2").Prev; prev != nil {
		e.Errorf("the result contains a previous key-value pair that was not requested: %s", renderKey(*prev))
	}
	was := e.get("a")
	prev := e.put("a", "3", kv.WithPrev()).Prev
	if prev == nil {
		e.Fatal("the result contains no previous key")
	}
	e.equal("previous", renderKey(*prev), renderKey(was))
}

func putIgnoreValue(e *testEnv) {
	lease := e.grant(longTTL)
	e.put("a", "kept")
	op := e.opPut("a", "")
	op.IgnoreValue, op.Lease, op.PrevKV = true, lease, true
	res := e.txn(success(op))
	k := e.get("a")
	e.equal("value", string(k.Value), "kept")
	e.equal("lease", k.Lease, lease)
	e.equal("version", k.Version, int64(2))
	e.equal("previous", string(res.Ops[0].Prev[0].Value), "kept")
	op.Key = e.key("nothing")
	e.rejects(kv.ErrKeyNotFound, success(op))
	op.Value = []byte("x")
	e.rejects(kv.ErrValueProvided, success(op))
}

func putIgnoreLease(e *testEnv) {
	lease := e.grant(longTTL)
	e.put("a", "1", kv.WithLease(lease))
	op := e.opPut("a", "2")
	op.IgnoreLease = true
	e.txn(success(op))
	k := e.get("a")
	e.equal("value", string(k.Value), "2")
	e.equal("lease", k.Lease, lease)
	op.Key = e.key("nothing")
	e.rejects(kv.ErrKeyNotFound, success(op))
	op.Lease = lease
	e.rejects(kv.ErrLeaseProvided, success(op))
}

func putEmpty(e *testEnv) {
	e.put("a", "")
	k := e.get("a")
	e.equal("length", len(k.Value), 0)
	e.equal("version", k.Version, int64(1))
	e.equal("compares", e.txn(kv.Txn{Compare: []kv.Compare{e.valueIs("a", "")}}).Succeeded, true)
}

func putLarge(e *testEnv) {
	for _, size := range []int64{1 << 16, 1<<20 - 1, 1 << 20, 1<<20 + 1, 5<<20 + 3} {
		if size+1024 > e.opts.Limits.RequestBytes {
			break
		}
		value := bytes.Repeat([]byte("0123456789abcdef"), int(size/16+1))[:size]
		rev := e.put("large", string(value)).Revision
		k := e.get("large")
		e.equal(fmt.Sprintf("%d bytes came back", size), bytes.Equal(k.Value, value), true)
		e.equal("revision", k.ModRevision, rev)
	}
}

func putTTL(e *testEnv) {
	res := e.put("a", "1", kv.WithTTL(longTTL))
	k := e.get("a")
	e.equal("deadline", k.Expires, res.Time.Add(longTTL))
	prev := e.put("a", "2", kv.WithTTL(longTTL), kv.WithPrev()).Prev
	e.equal("deadline before", prev.Expires, k.Expires)
	e.put("b", "1")
	e.equal("no deadline", e.get("b").Expires, kv.Time(0))
}

func putExpires(e *testEnv) {
	e.put("a", "1", kv.WithTTL(longTTL))
	op := e.opPut("a", "2")
	op.Expires, op.TTL = e.get("a").Expires, longTTL
	e.txn(success(op))
	e.equal("deadline", e.get("a").Expires, op.Expires)
	op.TTL = 0
	e.rejects(kv.ErrInvalidTTL, success(op))
	op.Expires, op.TTL = -1, longTTL
	e.rejects(kv.ErrInvalidTTL, success(op))
}

func putTTLCleared(e *testEnv) {
	e.put("a", "1", kv.WithTTL(longTTL))
	e.put("a", "2")
	e.equal("deadline", e.get("a").Expires, kv.Time(0))
	e.put("b", "1", kv.WithTTL(longTTL))
	op := e.opPut("b", "")
	op.IgnoreValue = true
	e.txn(success(op))
	e.equal("deadline after a put that keeps the value", e.get("b").Expires, kv.Time(0))
}

func putTTLExpires(e *testEnv) {
	w := e.watch(e.watchAll())
	e.put("stays", "1")
	res := e.put("a", "1", kv.WithTTL(shortTTL))
	w.next()
	w.next()
	e.advance(shortTTL)
	batch := w.next()
	e.equal("events", len(batch.Events), 1)
	ev := batch.Events[0]
	e.equal("event", fmt.Sprintf("%v %s", ev.Type, ev.KV.Key), "DELETE "+string(e.key("a")))
	e.wantNoKey("a")
	after := e.read(e.allKeys())
	e.equal("left", e.names(after), "stays")
	if due := res.Time.Add(shortTTL); after.Time < due {
		e.Errorf("the key had expired at cluster time %d, want %d or later", after.Time, due)
	}
}

func putTTLRenewed(e *testEnv) {
	e.put("a", "1", kv.WithTTL(shortTTL))
	e.put("b", "1", kv.WithTTL(2*shortTTL))
	kept := e.put("a", "2").Revision // before or after the expiry; in both cases the key has no TTL now
	w := e.watch(kv.WatchRequest{Key: e.key("b"), Start: kept, NoPut: true})
	e.advance(2 * shortTTL)
	w.next()
	e.equal("put again without TTL", string(e.get("a").Value), "2")
}

func onceCases() []testCase {
	return []testCase{
		{"a retry returns the first result", onceRetry},
		{"different clients", onceClients},
		{"sequence numbers out of order", onceDisorder},
		{"sequence number too old", onceTooOld},
		{"retry of a rejected transaction", onceRefused},
	}
}

// The method once adds a request ID to the transaction, so that the store executes it only once.
func (e *testEnv) once(client string, seq uint64, t kv.Txn) kv.Txn {
	// The prefix gives each test case its own client IDs.
	copy(t.ID.Client[:], e.prefix+client)
	t.ID.Seq = seq
	return t
}

func onceRetry(e *testEnv) {
	op := e.opPut("a", "1")
	op.PrevKV = true
	t := e.once("c", 1, success(op, e.opRange(e.allKeys()), e.opTxn(success(e.opDelete("b")))))
	first := e.txn(t)
	e.put("a", "2")
	e.keepsRevision(func() {
		again := e.txn(t)
		e.equal("result", renderTxnResult(&again), renderTxnResult(&first))
	})
	e.equal("value", string(e.get("a").Value), "2")
	e.txn(e.once("c", 2, success(e.opPut("a", "3"))))
	e.equal("value", string(e.get("a").Value), "3")
}

func onceClients(e *testEnv) {
	for i, client := range []string{"c", "d"} {
		res := e.txn(e.once(client, 1, success(e.opPut(client, "x"))))
		e.equal(fmt.Sprintf("client %d", i), e.get(client).ModRevision, res.Revision)
	}
	e.puts("plain") // requests without an ID are always executed
	e.equal("version", e.get("plain").Version, int64(1))
	e.puts("plain")
	e.equal("version", e.get("plain").Version, int64(2))
}

func onceDisorder(e *testEnv) {
	for _, seq := range []uint64{3, 1, 2} {
		e.txn(e.once("c", seq, success(e.opPut(fmt.Sprint(seq), "x"))))
	}
	for _, seq := range []uint64{1, 2, 3} {
		e.keepsRevision(func() { e.txn(e.once("c", seq, success(e.opPut(fmt.Sprint(seq), "x")))) })
	}
}

func onceTooOld(e *testEnv) {
	request := func(seq uint64) kv.Txn { return e.once("c", seq, success(e.opPut("a", fmt.Sprint(seq)))) }
	for seq := range uint64(65) {
		e.txn(request(seq + 1))
	}
	e.rejects(kv.ErrRequestTooOld, request(1))
	e.keepsRevision(func() { e.txn(request(2)) })
	e.equal("value", string(e.get("a").Value), "65")
}

func onceRefused(e *testEnv) {
	op := e.opPut("a", "")
	op.IgnoreValue = true
	t := e.once("c", 1, success(op))
	e.rejects(kv.ErrKeyNotFound, t)
	e.put("a", "1")
	// When a client retries a failed transaction, the store may return the same error again, or it
	// may execute the transaction.
	if _, err := e.store.Txn(e.ctx, t); err != nil {
		e.wantError(err, kv.ErrKeyNotFound)
	}
}

func contextCases() []testCase {
	return []testCase{
		{"canceled context", contextCanceled},
		{"expired context", contextExpired},
	}
}

// calls returns all methods that take a context.
func (e *testEnv) calls() map[string]func(ctx context.Context) error {
	return map[string]func(ctx context.Context) error{
		"range": func(ctx context.Context) error {
			_, err := e.store.Range(ctx, e.allKeys())
			return err
		},
		"put": func(ctx context.Context) error {
			_, err := kv.Put(ctx, e.store, e.key("a"), "1")
			return err
		},
		"read-only txn": func(ctx context.Context) error {
			_, err := e.store.Txn(ctx, success(e.opGet("a")))
			return err
		},
		"compact": func(ctx context.Context) error {
			_, err := e.store.Compact(ctx, e.revision())
			return err
		},
		"grant": func(ctx context.Context) error {
			_, err := e.store.Grant(ctx, kv.Grant{TTL: longTTL})
			return err
		},
		"keep alive": func(ctx context.Context) error {
			_, err := e.store.KeepAlive(ctx, e.grant(longTTL))
			return err
		},
		"revoke": func(ctx context.Context) error {
			_, err := e.store.Revoke(ctx, e.grant(longTTL))
			return err
		},
		"time to live": func(ctx context.Context) error {
			_, err := e.store.TimeToLive(ctx, e.grant(longTTL), true)
			return err
		},
		"leases": func(ctx context.Context) error {
			_, err := e.store.Leases(ctx)
			return err
		},
		"watch": func(ctx context.Context) error {
			for _, err := range e.store.Watch(ctx, e.watchAll()) {
				if err != nil {
					return err
				}
			}
			return ctx.Err() // a watch can also end without an error
		},
	}
}

func contextCanceled(e *testEnv) {
	ctx, cancel := context.WithCancel(e.ctx)
	cancel()
	for name, call := range e.calls() {
		err := call(ctx)
		if kv.CodeOf(err) != kv.Canceled || err == nil {
			e.Errorf("%s: got error %v (code %v), want the error of a canceled context", name, err, kv.CodeOf(err))
		}
	}
}

func contextExpired(e *testEnv) {
	ctx, cancel := context.WithDeadline(e.ctx, time.Unix(1, 0))
	defer cancel()
	for name, call := range e.calls() {
		err := call(ctx)
		if kv.CodeOf(err) != kv.Unavailable || err == nil {
			e.Errorf("%s: got error %v (code %v), want the error of an expired context", name, err, kv.CodeOf(err))
		}
	}
}
