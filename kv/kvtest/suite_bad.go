package kvtest

import (
	"bytes"
	"math"
	"strings"
	"time"

	"github.com/concord-kv/concord/kv"
)

func badCases(l kv.Limits) []testCase {
	cases := []testCase{
		{"key is empty", badEmptyKey},
		{"key at and over the limit", badLongKey},
		{"invalid sort", badSort},
		{"limit is negative", badLimit},
		{"invalid read level", badLevel},
		{"extreme numbers", badNumbers},
		{"invalid comparison", badCompare},
		{"invalid operation", badOp},
		{"too many operations", badTooMany},
		{"nested too deeply", badDepth},
		{"TTL of a key", badTTL},
		{"lease of a key", badLease},
		{"grant", badGrant},
		{"watch", badWatch},
	}
	if l.RequestBytes <= 8<<20 {
		cases = append(cases, testCase{"request is too large", badTooLarge})
	}
	return cases
}

func badEmptyKey(e *testEnv) {
	_, err := e.store.Range(e.ctx, kv.Range{})
	e.wantError(err, kv.ErrEmptyKey)
	e.rejects(kv.ErrEmptyKey, success(kv.Op{Kind: kv.OpPut, Value: []byte("x")}))
	e.rejects(kv.ErrEmptyKey, success(kv.Op{Kind: kv.OpDelete}))
	e.rejects(kv.ErrEmptyKey, success(e.opPut("a", ""), e.opRange(kv.Range{})))
	e.rejects(kv.ErrEmptyKey, kv.Txn{Compare: []kv.Compare{{}}})
	e.rejects(kv.ErrEmptyKey, kv.Txn{Failure: []kv.Op{e.opTxn(success(kv.Op{Kind: kv.OpPut}))}})
}

func badLongKey(e *testEnv) {
	longest := string(bytes.Repeat([]byte("k"), e.opts.Limits.KeyBytes-len(e.prefix)))
	e.puts(longest)
	e.equal("longest key", string(e.get(longest).Value), longest)
	e.delete(longest)
	e.rejects(kv.ErrKeyTooLarge, success(e.opPut(longest+"k", "")))
	e.puts("a")
	for _, more := range []int{1, 100_000} { // no key has this length
		long := longest + strings.Repeat("k", more)
		e.wantNoKey(long)
		res := e.txn(kv.Txn{Compare: []kv.Compare{e.exists(long)}, Failure: []kv.Op{e.opDelete(long), e.opGet(long), e.opDeleteSpan("b", long)}})
		e.equal("deleted keys", res.Ops[0].Deleted+res.Ops[2].Deleted, int64(0))
		e.equal("found keys", res.Ops[1].Range.Count, int64(0))
	}
}

func badSort(e *testEnv) {
	r := e.allKeys()
	r.Sort.By = kv.SortByValue + 1
	_, err := e.store.Range(e.ctx, r)
	e.wantError(err, kv.ErrInvalidSort)
	r.Sort = kv.Sort{Order: kv.Descending + 1}
	_, err = e.store.Range(e.ctx, r)
	e.wantError(err, kv.ErrInvalidSort)
	e.rejects(kv.ErrInvalidSort, success(e.opPut("a", ""), e.opRange(r)))
}

func (e *testEnv) wantInvalid(what string, err error) {
	e.Helper()
	if kv.CodeOf(err) != kv.InvalidArgument {
		e.Errorf("%s: got error %v (code %v), want code %v", what, err, kv.CodeOf(err), kv.InvalidArgument)
	}
}

func badLimit(e *testEnv) {
	r := e.allKeys()
	r.Limit = -1
	_, err := e.store.Range(e.ctx, r)
	e.wantInvalid("limit -1", err)
}

func badLevel(e *testEnv) {
	r := e.allKeys()
	r.Level = kv.Eventual + 1
	_, err := e.store.Range(e.ctx, r)
	e.wantInvalid("read level", err)
}

// badNumbers tests requests with negative or very large numbers. The results of these requests are
// undefined. But a request must not stop a member, even after it was appended to the Raft log. A
// read must not change the revision.
func badNumbers(e *testEnv) {
	e.puts("a")
	for _, n := range []int64{-1, math.MinInt64, math.MaxInt64} {
		rev := kv.Revision(n)
		all := e.allKeys()
		for _, r := range []kv.Range{{Revision: rev}, {MinMod: rev}, {MaxMod: rev}, {MinCreate: rev}, {MaxCreate: rev}} {
			r.Key, r.End = all.Key, all.End
			e.keepsRevision(func() {
				e.store.Range(e.ctx, r)
				e.store.Txn(e.ctx, success(e.opRange(r), e.opDelete("nothing")))
			})
		}
		c := kv.Compare{Key: e.key("a"), Target: kv.CompareMod, Number: n}
		e.equal("comparison", e.txn(kv.Txn{Compare: []kv.Compare{c}, Success: []kv.Op{e.opDelete("a")}}).Succeeded, false)
	}
	for _, id := range []kv.LeaseID{-1, math.MinInt64, math.MaxInt64, 0} {
		_, err := e.store.KeepAlive(e.ctx, id)
		e.wantError(err, kv.ErrLeaseNotFound)
		_, err = e.store.Revoke(e.ctx, id)
		e.wantError(err, kv.ErrLeaseNotFound)
		_, err = e.store.TimeToLive(e.ctx, id, true)
		e.wantError(err, kv.ErrLeaseNotFound)
		if op := e.opLeased("b", id); id != 0 {
			e.rejects(kv.ErrLeaseNotFound, success(op))
		}
	}
	for _, rev := range []kv.Revision{math.MinInt64, -1} {
		_, err := e.store.Compact(e.ctx, rev)
		e.wantError(err, kv.ErrCompacted)
	}
	_, err := e.store.Compact(e.ctx, math.MaxInt64)
	e.wantError(err, kv.ErrFutureRevision)
	e.equal("value after all requests", string(e.get("a").Value), "a")
}

func badCompare(e *testEnv) {
	for _, c := range []kv.Compare{{Target: kv.CompareLease + 1}, {Relation: kv.NotEqual + 1}} {
		c.Key = e.key("a")
		_, err := e.store.Txn(e.ctx, kv.Txn{Compare: []kv.Compare{c}})
		e.wantInvalid("comparison", err)
	}
}

func badOp(e *testEnv) {
	for _, op := range []kv.Op{{}, {Kind: kv.OpTxn + 1}, {Kind: kv.OpRange}, {Kind: kv.OpTxn}} {
		op.Key = e.key("a")
		e.keepsRevision(func() {
			_, err := e.store.Txn(e.ctx, success(e.opPut("b", ""), op))
			e.wantInvalid(op.Kind.String(), err)
		})
	}
}

func badTooMany(e *testEnv) {
	ops := make([]kv.Op, e.opts.Limits.Ops+1)
	compares := make([]kv.Compare, len(ops))
	for i := range ops {
		ops[i] = e.opGet("a")
		compares[i] = e.exists("a")
	}
	e.rejects(kv.ErrTooManyOps, success(ops...))
	e.rejects(kv.ErrTooManyOps, kv.Txn{Failure: ops})
	e.rejects(kv.ErrTooManyOps, kv.Txn{Compare: compares})
	e.txn(kv.Txn{Compare: compares[1:], Failure: ops[1:]})
}

func badDepth(e *testEnv) {
	t := success(e.opPut("a", "x"))
	for range e.opts.Limits.Depth {
		t = success(e.opTxn(t))
	}
	e.keepsRevision(func() {
		_, err := e.store.Txn(e.ctx, t)
		e.wantInvalid("depth", err)
	})
}

func badTTL(e *testEnv) {
	op := e.opPut("a", "")
	op.TTL = -1
	e.rejects(kv.ErrInvalidTTL, success(op))
	op.TTL = kv.MaxTTL + 1
	e.rejects(kv.ErrTTLTooLarge, success(op))
	op.TTL = kv.MaxTTL
	e.txn(success(op))
}

func badLease(e *testEnv) {
	op := e.opPut("a", "")
	op.Lease = 1 << 62
	e.rejects(kv.ErrLeaseNotFound, success(op))
}

func badGrant(e *testEnv) {
	for _, ttl := range []time.Duration{0, -1, -time.Second, time.Millisecond - 1, math.MinInt64} {
		_, err := e.store.Grant(e.ctx, kv.Grant{TTL: ttl})
		e.wantError(err, kv.ErrInvalidTTL)
	}
	_, err := e.store.Grant(e.ctx, kv.Grant{TTL: kv.MaxTTL + 1})
	e.wantError(err, kv.ErrTTLTooLarge)
	_, err = e.store.Grant(e.ctx, kv.Grant{ID: -1, TTL: longTTL})
	e.wantInvalid("lease id -1", err)
}

func badWatch(e *testEnv) {
	e.watchFails(kv.WatchRequest{}, kv.ErrEmptyKey)
	long := bytes.Repeat([]byte("k"), e.opts.Limits.KeyBytes+1)
	e.watchFails(kv.WatchRequest{Key: long}, kv.ErrKeyTooLarge)
	w := e.watchAll()
	w.Start = -1
	e.watchFails(w, kv.ErrCompacted)
}

func badTooLarge(e *testEnv) {
	value := string(make([]byte, e.opts.Limits.RequestBytes))
	e.rejects(kv.ErrRequestTooLarge, success(e.opPut("a", value)))
	half := e.opPut("a", value[:len(value)/2+1])
	other := e.opPut("b", value[:len(value)/2+1])
	e.rejects(kv.ErrRequestTooLarge, success(half, other))
}
