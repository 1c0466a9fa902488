package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/internal/keys/schemaplan"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// UndoRequest selects the changes to revert: the revisions in Revisions, or all changes of a range
// of keys after the revision To. The zero value selects the caller's last change.
//
// The caller's changes are those with the same user and stated name (see [kv.HistoryQuery.Own]). A
// change that the caller has already reverted does not count, and neither does its undo. Repeated
// undos therefore go further back. All transactions of an undo or import are one change. In any
// doubt, [PlanUndo] returns a [LastChangeError].
type UndoRequest struct {
	// Revisions contains at most [MaxRevisions] revisions, in any order.
	Revisions []kv.Revision
	// To is a past revision; the undo restores the state that the keys had at this revision. If To
	// is set, Key must be set too.
	To kv.Revision
	// Key and End select the keys to revert; see [kv.Range].
	//
	// With [UndoRequest.Revisions], an empty Key selects all keys that those revisions have
	// changed. With [UndoRequest.To], keys below [kv.ReservedPrefix] are reverted only if Key
	// starts with that prefix. However, a schema returns with its keys if they were changed
	// together, and so do the records of 'concord apply'.
	Key, End []byte

	// Force makes the undo also revert keys that have changed again after the revisions that it
	// undoes.
	Force bool
	// Partial permits an undo that reverts only some of the keys. The undo then skips the keys that
	// have changed again, and those whose old value is unknown.
	Partial bool
	// Base is the revision that the undo treats as the current state; 0 means the latest.
	//
	// Planning an undo fills in this field in [Plan.Request]. To commit exactly the changes of a
	// previewed plan, submit its Request again.
	Base kv.Revision

	// Limits are the store's limits for one transaction. By default, they are requested from the
	// store if it has a method RequestLimits, as the network client does. Otherwise the defaults of
	// [kv.Limits] apply.
	Limits kv.Limits
	// Reserve lets the caller limit the memory that planning the undo uses. It is called with the
	// number of bytes needed so far. nil means no limit.
	Reserve func(bytes int64) error
}

// MaxRevisions is the maximum length of [UndoRequest.Revisions].
const MaxRevisions = revisionsPerQuery

// Reason is the reason why an undo does not revert a key.
type Reason string

// Reasons why an undo skips a key: the key's old value would have expired by now, or a running
// client may own the key.
const (
	LeaseEnded Reason = "lease_ended"
	TTLEnded   Reason = "ttl_ended"
	Temporary  Reason = "temporary"
	// Coordination means that the key belongs to a lock, a queue or a service. An undo skips such
	// keys when it restores an earlier state.
	Coordination Reason = "coordination"
)

// Reasons that prevent the whole undo, unless [UndoRequest.Partial] is set.
const (
	Changed  Reason = "changed"
	Excluded Reason = "excluded"
	Purged   Reason = "purged"
	InGap    Reason = "gap"
	TooLarge Reason = "too_large"
	// Unverified means that the undo cannot tell whether it would overwrite a newer write to the
	// key, because some revisions are missing from the history. [UndoRequest.Force] overrides both
	// Unverified and [Changed].
	Unverified Reason = "unverified"
	// Unchecked: the undo skips the key, because reverting it would leave a service instance
	// without its health check.
	Unchecked Reason = "unchecked"
)

var skipReasons = map[kv.Omission]Reason{
	kv.ValueExcluded: Excluded, kv.ValuePurged: Purged, kv.ValueInGap: InGap, kv.ValueTooLarge: TooLarge,
}

var explanations = map[Reason]string{
	LeaseEnded: "its lease has ended", TTLEnded: "its TTL has ended", Temporary: "it has a lease or TTL, so a running client can own it",
	Changed: "it was changed again later", Excluded: "its values are not recorded", Purged: "its old value was purged",
	InGap: "its changes are in a gap of the history", TooLarge: "the values of its revision were too large for the journal",
	Unverified: "a gap of the history can hide a later change", Coordination: "it belongs to a lock, a queue or a service",
	Unchecked: "its service instance would have no health check",
}

// Explain returns the reason as a phrase for a message, as in "its lease has ended".
func (r Reason) Explain() string { return explanations[r] }

// Skipped is a key that an undo does not revert.
type Skipped struct {
	Key    []byte
	Reason Reason
}

// Plan contains the writes of an undo. It is not safe for concurrent use.
type Plan struct {
	// Request is the request from which the plan was made. Planning fills in Request.Base and
	// Request.Limits. If the caller asked to undo its own last change, planning also fills in
	// Request.Revisions.
	Request UndoRequest
	// Records contains the history record of each revision to undo, with its time and author,
	// newest first.
	Records []kv.HistoryRecord
	// Changes contains the writes in key order. Old is the current state of a key, and New the
	// state to restore. Keys that already have this state are not written.
	Changes []Change
	Skipped []Skipped
	// Gaps lists the revision ranges that are missing from the history. A gap normally prevents the
	// undo, because it may hide changes.
	//
	// A gap does not prevent the undo if it affects only frequently written keys, such as
	// heartbeats and locks; see [kv.SeriesBusy]. [Plan.Cautions] then names the deleted keys that
	// can have existed with a lease or TTL.
	Gaps []kv.HistoryGap
	// Recorded reports whether the cluster records a history of changes. If it does not, the undo
	// takes the old values from the revisions that the store still has in memory.
	Recorded bool
	// Progress, if set, is called after each transaction with the number of keys written so far.
	Progress func(keys int)

	store   Store
	exclude []string
	memory  budget
	leases  map[kv.LeaseID]bool // whether the lease exists
	// clock is zero unless the undo involves a key with a TTL.
	clock clusterclock.Reading
	// changedRecords contains the records of 'concord apply' that the selected revisions changed.
	changedRecords [][]byte
	// recordUndos is nil until its first use.
	recordUndos []*recordUndo
	// keptSchemas contains the schemas that have changed since Request.To, but are not restored.
	keptSchemas []schemaChange
	// partOf is set if the undo reverts only a part of a larger change, such as some transactions
	// of an import. It is the first revision of that larger change.
	partOf kv.Revision
	// exempt contains the keys that this undo may delete even though their schema marks them as
	// required. It is nil until Violations is called.
	exempt schemaplan.Exempt
}

// ErrConflict is wrapped by the error of an undo that would overwrite a later change.
var ErrConflict = &kv.Error{Code: kv.FailedPrecondition, Message: "the keys have changed in the meantime"}

// PlanUndo determines the writes of an undo, and changes nothing. The caller needs the permission
// to read and write the keys.
func PlanUndo(ctx context.Context, s Store, r UndoRequest) (*Plan, error) {
	if err := r.check(); err != nil {
		return nil, err
	}
	status, err := s.HistoryStatus(ctx)
	// etcd has no history, and the error is kv.Unsupported. An undo to a specific revision (r.To)
	// can still work, because the server may not have compacted that revision.
	if err != nil && (r.To == 0 || kv.CodeOf(err) != kv.Unsupported) {
		return nil, err
	}
	if limiter, ok := s.(interface {
		RequestLimits(context.Context) (kv.Limits, error)
	}); ok && r.Limits == (kv.Limits{}) {
		if r.Limits, err = limiter.RequestLimits(ctx); err != nil && kv.CodeOf(err) != kv.Unsupported {
			return nil, err
		}
	}
	r.Limits = r.Limits.WithDefaults()
	empty := Plan{
		Request: r, Recorded: status.Enabled,
		store: s, exclude: status.Exclude, memory: budget{reserve: r.Reserve}, leases: map[kv.LeaseID]bool{},
	}
	switch {
	case r.To != 0:
		return empty.forRange(ctx)
	case len(r.Revisions) > 0:
		p, err := empty.forRevisions(ctx, r.Revisions...)
		if err != nil {
			return nil, err
		}
		return p, p.findOtherParts(ctx)
	}
	return empty.forLastChange(ctx)
}

func (r *UndoRequest) check() error {
	problem := ""
	switch {
	case r.To < 0 || r.Base < 0 || slices.ContainsFunc(r.Revisions, func(rev kv.Revision) bool { return rev < 1 }):
		problem = "a revision must be positive"
	case len(r.Revisions) > MaxRevisions:
		problem = fmt.Sprintf("it accepts at most %d revisions", MaxRevisions)
	case r.To != 0 && len(r.Revisions) > 0:
		problem = "revisions to revert cannot be combined with a state to restore"
	case len(r.Key) == 0 && (r.To != 0 || len(r.End) > 0):
		problem = "the key or prefix to restore is missing"
	case len(r.Key) > 0 && r.To == 0 && len(r.Revisions) == 0:
		problem = "a key or prefix needs a revision or a time"
	case r.Base != 0 && slices.ContainsFunc(r.Revisions, func(rev kv.Revision) bool { return rev > r.Base }):
		problem = "a revision is after the base"
	case r.Limits.Ops < 0 || r.Limits.RequestBytes < 0:
		problem = "a limit must not be negative"
	default:
		return nil
	}
	return kv.Errorf(kv.InvalidArgument, "invalid undo: %s; nothing was done", problem)
}

func (r *UndoRequest) selects(key string) bool {
	if len(r.End) == 0 {
		return len(r.Key) == 0 || key == string(r.Key)
	}
	return key >= string(r.Key) && r.reaches(key+"\x00")
}

// reaches reports whether the range of r extends at least to the exclusive limit end.
func (r *UndoRequest) reaches(end string) bool {
	return string(r.End) == "\x00" || end <= string(r.End)
}

func (p Plan) forRange(ctx context.Context) (_ *Plan, err error) {
	r := &p.Request
	states := DiffRequest{Key: r.Key, End: r.End, From: r.To, To: r.Base}
	r.Base, p.Gaps, err = compareStates(ctx, p.store, states, func(c Change, unknown kv.Omission) (bool, error) {
		class := keyclass.OfChange(c.Old, cmp.Or(c.New, c.Old, &kv.KeyValue{Key: c.Key}))
		switch hidden := isHidden(c.Key, r.Key); {
		case hidden && class == kv.ClassInternal:
			return true, nil
		case hidden, class == kv.ClassLock, class == kv.ClassQueue:
			p.skip(c.Key, Coordination)
		case isTemporary(c.New) && (c.Old == nil || isTemporary(c.Old)) && (unknown == 0 || unknown == kv.ValueInGap):
			p.skip(c.Key, Temporary)
		case unknown != 0:
			p.skip(c.Key, skipReasons[unknown])
		default:
			if err := p.add(ctx, Change{c.Key, c.New, c.Old}); err != nil {
				return false, err
			}
		}
		return true, p.memory.add(c.size())
	})
	if err != nil {
		return &p, err
	}
	if err := p.skipUnchecked(ctx); err != nil {
		return nil, err
	}
	if err := p.addSchemas(ctx); err != nil {
		return nil, err
	}
	return &p, p.planRecords(ctx)
}

// uncertainDeletions returns the quoted keys that the undo deletes, although they can have existed
// at the target with a lease or TTL. A gap of the series busy hides the end of such a key.
func (p *Plan) uncertainDeletions() (keys []string) {
	for _, c := range p.Changes {
		if c.New == nil && hasGap(p.Gaps, kv.SeriesBusy, p.Request.To+1, c.Old.CreateRevision-1) {
			keys = append(keys, quote(c.Key))
		}
	}
	return keys
}

func (p *Plan) skip(key []byte, why Reason) { p.Skipped = append(p.Skipped, Skipped{key, why}) }

// add appends the write c to the undo plan. It skips c if the value to restore had a lease or TTL
// that has ended by now.
func (p *Plan) add(ctx context.Context, c Change) error {
	ended, err := p.ended(ctx, c.New)
	switch {
	case err != nil:
		return err
	case ended != "":
		p.skip(c.Key, ended)
		return nil
	}
	c.New = resolveRecord(c.New)
	p.Changes = append(p.Changes, c)
	return nil
}

// ended checks whether k, an old version of a key, would have expired by now. It returns the cause
// (LeaseEnded or TTLEnded), or "" if k would still exist.
func (p *Plan) ended(ctx context.Context, k *kv.KeyValue) (Reason, error) {
	if !isTemporary(k) {
		return "", nil
	}
	if _, known := p.leases[k.Lease]; !known && k.Lease != 0 {
		_, err := p.store.TimeToLive(ctx, k.Lease, false)
		if err != nil && !errors.Is(err, kv.ErrLeaseNotFound) {
			return "", fmt.Errorf("check the lease of %s: %w", quote(k.Key), err)
		}
		p.leases[k.Lease] = err == nil
	}
	if k.Lease != 0 && !p.leases[k.Lease] {
		return LeaseEnded, nil
	}
	if k.Expires != 0 && p.clock.Local.IsZero() {
		// Get the cluster's current time by sending a write that changes nothing. A read would
		// return the time of the last log entry, which can be hours old.
		sent := time.Now()
		res, err := p.store.Txn(ctx, kv.Txn{
			Compare: []kv.Compare{{Key: k.Key, Target: kv.CompareMod, Relation: kv.Less}}, Success: []kv.Op{{Kind: kv.OpDelete, Key: k.Key}},
		})
		if err != nil {
			return "", fmt.Errorf("check the TTL of %s: %w", quote(k.Key), err)
		}
		p.clock = clusterclock.Reading{Cluster: res.Time, Local: sent}
	}
	if k.Expires != 0 && k.Expires <= p.clock.Cluster {
		return TTLEnded, nil
	}
	return "", nil
}

// Check returns an error if [Plan.Commit] would refuse the undo because some keys cannot be
// reverted. The error tells why:
//   - It wraps [ErrConflict] if a key was changed again, or may have been.
//   - It wraps [kv.ErrHistoryGap] if the history lacks the old state of a key.
//   - It wraps neither if the only problem is that a service instance would lose its health check;
//     see [Unchecked].
func (p *Plan) Check() error {
	if p.Request.Partial {
		return nil
	}
	for _, why := range []Reason{InGap, Excluded, Purged, TooLarge, Changed, Unverified, Unchecked} {
		keys := slices.DeleteFunc(slices.Clone(p.Skipped), func(s Skipped) bool { return s.Reason != why })
		if len(keys) == 0 {
			continue
		}
		text := fmt.Sprintf("cannot revert %s: %s", quote(keys[0].Key), why.Explain())
		if len(keys) > 1 {
			text += fmt.Sprintf(" (%d such keys)", len(keys))
		}
		if why == Changed || why == Unverified {
			return conflictError("%s; nothing was written", text)
		}
		if why == Unchecked {
			return kv.Errorf(kv.FailedPrecondition, "%s; nothing was written", text)
		}
		if why == InGap && len(p.Gaps) > 0 {
			text += ", " + cmp.Or(mainGap(p.Gaps), &p.Gaps[0]).String()
		}
		return gapError("%s; nothing was written", text)
	}
	if gap := mainGap(p.Gaps); gap != nil {
		return gapError("the history lacks %v; keys that were deleted in this range cannot be restored; nothing was written", gap)
	}
	return nil
}

func conflictError(format string, args ...any) error {
	return &kv.Error{Code: kv.FailedPrecondition, Message: fmt.Sprintf(format, args...), Err: ErrConflict}
}

// coordinates reports whether keys of this class belong to a coordination feature, such as locks,
// queues or service discovery.
func coordinates(class kv.KeyClass) bool { return class != "" && class != kv.ClassInternal }

var cautions = map[kv.KeyClass]string{
	kv.ClassLock:    "the undo changes a lock: its holder can lose it, and a restored holder blocks it until its lease ends",
	kv.ClassQueue:   "the undo changes a queue: restored jobs run again, and deleted jobs never run",
	kv.ClassService: "the undo changes the instances of a service",
}

// Cautions returns warnings for the user about effects of the undo that are not visible in the list
// of changed keys.
func (p *Plan) Cautions() []string {
	all := map[string]bool{}
	if p.partOf != 0 {
		all[fmt.Sprintf("this is only a part of a change that has several revisions, from revision %d; "+
			"to revert all of them, restore its keys to revision %d", p.partOf, p.partOf-1)] = true
	}
	const maxNames = 10
	uncertain := p.uncertainDeletions()
	if len(uncertain) > maxNames {
		uncertain = append(uncertain[:maxNames], fmt.Sprintf("and %d more", len(uncertain)-maxNames))
	}
	if len(uncertain) > 0 {
		all["a gap of the history hides whether these deleted keys existed with a lease or TTL: "+strings.Join(uncertain, ", ")] = true
	}
	for _, s := range p.keptSchemas {
		all[fmt.Sprintf("revision %d has changed the schema of %s, which this undo does not restore", s.revision, quote(s.prefix()))] = true
	}
	for _, c := range p.Changes {
		if text, ok := cautions[keyclass.OfChange(c.Old, c.New)]; ok {
			all[text] = true
		}
		if c.Old != nil && slices.ContainsFunc(p.exclude, func(prefix string) bool { return strings.HasPrefix(string(c.Key), prefix) }) {
			all["the undo removes values that the history does not record, so it cannot be reverted"] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}
