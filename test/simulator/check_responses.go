package simulator

import (
	"errors"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// checkResult checks that the response to a command matches the reference model and is not stale.
// notBefore is the newest state that any client had seen before the request.
func (s *simulation) checkResult(c *command, notBefore stateVersion, res any, err error) {
	var got any = res
	if err != nil {
		got = err
	}
	i := slices.IndexFunc(c.modelResults, func(want any) bool { return equalResult(want, got) })
	if i < 0 {
		violate("wrong result for a client: %s for %s; the model has %s", describeResult(got), describeCommand(c), describeResults(c.modelResults))
	}
	if err != nil || c.quota != nil { // neither result has a revision
		return
	}
	h := headerOf(res)
	if h.Revision < notBefore.revision || h.Time < notBefore.time {
		violate("stale result: %+v is older than %+v, which was acknowledged before the request: %s", h, notBefore, describeCommand(c))
	}
	if c.txn != nil && h.Revision == notBefore.revision && len(s.model.changes) > int(h.Revision) && hasWrite(res.(*kv.TxnResult)) {
		violate("write without a new revision: revision %d was acknowledged before the request: %s", h.Revision, describeCommand(c))
	}
	s.acknowledge(h)
}

// hasWrite reports whether the transaction has put or deleted a key.
func hasWrite(r *kv.TxnResult) bool {
	return slices.ContainsFunc(r.Ops, func(o kv.OpResult) bool { return o.Kind == kv.OpPut || o.Deleted > 0 })
}

func headerOf(res any) kv.Header {
	switch r := res.(type) {
	case *kv.TxnResult:
		return r.Header
	case *kv.LeaseResult:
		return r.Header
	case *kv.Header:
		return *r
	}
	return kv.Header{}
}

func (s *simulation) acknowledge(h kv.Header) {
	s.acknowledged.revision = max(s.acknowledged.revision, h.Revision)
	s.acknowledged.time = max(s.acknowledged.time, h.Time)
	s.stats.acknowledged++
	s.trace.add(uint64(h.Revision), uint64(h.Time))
}

// response is a result or an error.
type response struct {
	result any
	err    error
}

// checkRead checks that the response to a read matches the reference model. notBefore is the newest
// state that any client had seen before the read; only kv.Eventual reads may return an older one.
func (s *simulation) checkRead(m *member, request *kv.Range, notBefore stateVersion, got response) {
	if err := got.err; err != nil {
		switch {
		case errors.Is(err, kv.ErrCompacted) && request.Revision < s.model.compacted:
		case errors.Is(err, kv.ErrFutureRevision) && (request.Revision > notBefore.revision || request.Level == kv.Eventual):
		default:
			violate("read of %q at revision %d (compacted %d, acknowledged %d) failed: %v", request.Key, request.Revision, s.model.compacted, notBefore.revision, err)
		}
		return
	}
	r := got.result.(*kv.RangeResult)
	if r.Revision > s.model.revision {
		violate("read returned revision %d, but the last committed revision is %d", r.Revision, s.model.revision)
	}
	if request.Level == kv.Eventual && m.running() {
		if r.Revision < m.process.lastEventualRead {
			violate("eventual reads at %s went back from revision %d to %d", m, m.process.lastEventualRead, r.Revision)
		}
		m.process.lastEventualRead = r.Revision
	}
	switch {
	case request.Level != kv.Eventual && (r.Revision < notBefore.revision || r.Time < notBefore.time):
		violate("stale read at %s (%v): revision %d time %d, but %+v was acknowledged before the read", m, request.Level, r.Revision, r.Time, notBefore)
	case request.Level != kv.Eventual:
		s.acknowledge(r.Header)
	}
	at := r.Revision
	if request.Revision != 0 {
		at = request.Revision
	}
	want := s.model.rangeAt(request.Key, request.End, at)
	more := request.Limit > 0 && int64(len(want)) > request.Limit
	count := int64(len(want))
	if more {
		want = want[:request.Limit]
	}
	if !equalKVs(want, r.KVs) || r.More != more || r.Count != count {
		violate("read of %q to %q at revision %d returned %s, but the model has %s", request.Key, request.End, at, describeKVs(r.KVs), describeKVs(want))
	}
	s.stats.reads++
}
