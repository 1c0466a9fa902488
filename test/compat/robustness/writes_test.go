package robustness

import (
	"fmt"
	"math"
	"slices"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// operation is a request of a client. The embedded pointer identifies it.
type operation struct {
	*porcupine.Operation
	request  model.EtcdRequest
	response model.MaybeEtcdResponse
}

func operationsOf(reports []report.ClientReport) (all []operation) {
	for _, r := range reports {
		for i, op := range r.KeyValue {
			all = append(all, operation{&r.KeyValue[i], op.Input.(model.EtcdRequest), op.Output.(model.MaybeEtcdResponse)})
		}
	}
	return all
}

func (o operation) answered() bool { return o.response.Error == "" }

func (o operation) mayMakeRevision() bool {
	return o.request.Type == model.LeaseRevoke || o.request.Type == model.Txn && !o.request.IsRead()
}

func (o operation) readsLatest() bool {
	return o.request.Type == model.Range && o.request.Range.Revision == 0
}

// evidence is what the clients know about one revision.
type evidence struct {
	// txns and revocations have this revision in their responses. All except one have changed
	// nothing.
	txns, revocations []operation
	reads             []operation
	events            []model.Event
	// knownAt is the time of the first response with this or a higher revision.
	knownAt int64
}

// history finds the write that has made each revision.
type history struct {
	revisions  []evidence // by revision
	unanswered []operation
	// grants and unansweredCompactions make no revision.
	grants, unansweredCompactions []model.EtcdRequest

	writers  map[*porcupine.Operation]int64 // the revision of each chosen write
	order    []model.EtcdRequest
	attempts int
	furthest int64
}

// maxAttempts bounds the search, which is exponential if no order exists.
const maxAttempts = 1_000_000

func newHistory(reports []report.ClientReport) *history {
	h := &history{writers: map[*porcupine.Operation]int64{}}
	for _, op := range operationsOf(reports) {
		h.add(op)
	}
	for _, r := range reports {
		for _, watch := range r.Watch {
			for _, response := range watch.Responses {
				for _, e := range response.Events {
					at := h.at(e.Revision)
					at.events = append(at.events, e.Event)
				}
			}
		}
	}
	for i := len(h.revisions) - 2; i >= 0; i-- {
		h.revisions[i].knownAt = min(h.revisions[i].knownAt, h.revisions[i+1].knownAt)
	}
	return h
}

func (h *history) at(revision int64) *evidence {
	for int64(len(h.revisions)) <= revision {
		h.revisions = append(h.revisions, evidence{knownAt: math.MaxInt64})
	}
	return &h.revisions[revision]
}

func (h *history) add(op operation) {
	switch {
	case !op.answered() && op.mayMakeRevision():
		h.unanswered = append(h.unanswered, op)
	case !op.answered() && op.request.Type == model.Compact:
		h.unansweredCompactions = append(h.unansweredCompactions, op.request)
	case op.answered() && op.request.Type == model.LeaseGrant:
		h.grants = append(h.grants, op.request)
	case op.answered() && op.response.Revision > 0:
		h.at(op.response.Revision).add(op)
	}
}

func (e *evidence) add(op operation) {
	e.knownAt = min(e.knownAt, op.Return)
	switch {
	case op.readsLatest():
		e.reads = append(e.reads, op)
	case op.request.Type == model.LeaseRevoke:
		e.revocations = append(e.revocations, op)
	case op.mayMakeRevision():
		e.txns = append(e.txns, op)
	}
}

// rebuildWrites returns the stored writes in their order, and the reports with the outcome of each
// unanswered write. Without these outcomes, the validation can take too long. A wrong outcome only
// adds a constraint, so it cannot hide a fault.
func rebuildWrites(reports []report.ClientReport) ([]model.EtcdRequest, []report.ClientReport, error) {
	h := newHistory(reports)
	state, err := emptyState(reports)
	if err != nil {
		return nil, nil, err
	}
	for _, grant := range h.grants { // no lease expires during a run, so an earlier grant changes nothing
		state, _ = state.Step(grant)
	}
	if !h.extend(state) {
		return nil, nil, fmt.Errorf("no order of the writes explains the responses and events of revision %d", h.furthest)
	}
	return slices.Concat(h.grants, h.order, h.unansweredCompactions), h.withOutcomes(reports), nil
}

// emptyState returns a state that knows all keys of the reports.
func emptyState(reports []report.ClientReport) (model.EtcdState, error) {
	var all []porcupine.Operation
	for _, r := range reports {
		all = append(all, r.KeyValue...)
	}
	return model.NewReplayFromOperations(all).StateForRevision(1)
}

// extend chooses the writes of all revisions after state. If a compaction has removed the events of
// an unanswered write, only a later read can show a wrong choice, so extend then tries the next
// candidate.
func (h *history) extend(state model.EtcdState) bool {
	revision := state.Revision + 1
	if revision >= int64(len(h.revisions)) {
		return true
	}
	h.furthest = max(h.furthest, revision)
	known := &h.revisions[revision]
	for _, op := range h.candidates(state, known) {
		h.attempts++
		if h.attempts > maxAttempts {
			return false
		}
		next, made := makesRevision(state, op)
		if !made || !known.agrees(state, next, op) {
			continue
		}
		h.writers[op.Operation] = revision
		h.order = append(h.order, op.request)
		if h.extend(next) {
			return true
		}
		delete(h.writers, op.Operation)
		h.order = h.order[:len(h.order)-1]
	}
	return false
}

// candidates returns the writes that can have made the revision after state.
func (h *history) candidates(state model.EtcdState, known *evidence) []operation {
	for _, op := range known.txns {
		if _, made := makesRevision(state, op); made {
			return []operation{op} // its response shows the change, unlike that of a revocation
		}
	}
	possible := slices.Clone(known.revocations)
	for _, op := range h.unanswered {
		if h.writers[op.Operation] == 0 && op.Call < known.knownAt {
			possible = append(possible, op)
		}
	}
	return possible
}

func makesRevision(state model.EtcdState, op operation) (next model.EtcdState, made bool) {
	next, response := state.Step(op.request)
	if op.answered() && !model.Match(response, op.response) {
		return next, false
	}
	return next, next.Revision > state.Revision
}

// agrees reports whether the change that op makes from before to after explains the reads and the
// events.
func (e *evidence) agrees(before, after model.EtcdState, op operation) bool {
	for _, read := range e.reads {
		if _, response := after.Step(read.request); !model.Match(response, read.response) {
			return false
		}
	}
	if op.answered() && op.request.Type == model.Txn {
		return true // the validator compares the events
	}
	for _, event := range e.events {
		_, existed := before.GetValue(event.Key)
		value, exists := after.GetValue(event.Key)
		deleted := existed && !exists
		written := exists && value.ModRevision == after.Revision && value.Value == event.Value
		if event.Type == model.DeleteOperation && !deleted || event.Type == model.PutOperation && !written {
			return false
		}
	}
	return true
}

// withOutcomes omits the unanswered writes that have made no revision. The others end when their
// revision was known.
func (h *history) withOutcomes(reports []report.ClientReport) (decided []report.ClientReport) {
	for _, r := range reports {
		ops := operationsOf([]report.ClientReport{r})
		r.KeyValue = nil
		for _, op := range ops {
			result := *op.Operation
			if !op.answered() && op.mayMakeRevision() {
				revision := h.writers[op.Operation]
				if revision == 0 {
					continue
				}
				result.Output = model.MaybeEtcdResponse{Persisted: true, PersistedRevision: revision}
				result.Return = h.revisions[revision].knownAt
			}
			r.KeyValue = append(r.KeyValue, result)
		}
		decided = append(decided, r)
	}
	return decided
}
