package history

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/concord-kv/concord/kv"
)

// Reader is a [kv.KV] that can read compacted revisions, by using the change history on disk. If
// that history is incomplete, results can lack keys, so check [Reader.Err] after reading.
//
// A Reader caches results, so create a new one for each task. It is safe for concurrent use.
type Reader struct {
	store Store

	mu      sync.Mutex
	request kv.PastRange // of the cached page
	page    kv.PastRangeResult
	unknown map[string]kv.Omission
	gaps    []kv.HistoryGap
	// hidden is a gap in the history that may have hidden keys from earlier reads, or nil. A read
	// cannot find keys that were deleted during the gap.
	hidden *kv.HistoryGap
}

// NotRecordedError reports that a revision is compacted, and that the history is disabled. Err
// matches [kv.ErrCompacted].
type NotRecordedError struct{ Err error }

func (e *NotRecordedError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *NotRecordedError) Unwrap() error { return e.Err }

// NewReader returns a Reader for s.
func NewReader(s Store) *Reader { return &Reader{store: s, unknown: map[string]kv.Omission{}} }

// Range implements [kv.KV]. It reads a compacted revision from the history. It returns
// [kv.ErrCompacted] only if the store keeps no such history.
func (r *Reader) Range(ctx context.Context, read kv.Range) (kv.RangeResult, error) {
	res, compacted := r.store.Range(ctx, read)
	if !errors.Is(compacted, kv.ErrCompacted) {
		return res, compacted
	}
	res, err := r.readJournal(ctx, read)
	switch {
	case errors.Is(err, kv.ErrHistoryDisabled):
		return res, &NotRecordedError{compacted}
	case kv.CodeOf(err) == kv.Unsupported:
		return res, compacted
	}
	return res, err
}

// Txn implements [kv.KV]. It can read compacted revisions from the history. For that, t must
// contain only reads, each with an explicit revision.
func (r *Reader) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	res, err := r.store.Txn(ctx, t)
	if !errors.Is(err, kv.ErrCompacted) || len(t.Compare) > 0 ||
		slices.ContainsFunc(t.Success, func(op kv.Op) bool { return op.Kind != kv.OpRange || op.Range.Revision == 0 }) {
		return res, err
	}
	res = kv.TxnResult{Succeeded: true}
	for _, op := range t.Success {
		read, err := r.Range(ctx, *op.Range)
		if err != nil {
			return kv.TxnResult{}, err
		}
		res.Header, res.Ops = read.Header, append(res.Ops, kv.OpResult{Kind: kv.OpRange, Range: &read})
	}
	return res, nil
}

func (r *Reader) Compact(ctx context.Context, rev kv.Revision) (kv.Header, error) {
	return r.store.Compact(ctx, rev)
}

// Missing tells whether the earlier reads through r were incomplete. The first result lists the
// keys whose past state is unknown, in key order. The second lists the gaps in the history that may
// have affected these reads.
func (r *Reader) Missing() (unknown []kv.UnknownKey, gaps []kv.HistoryGap) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(r.unknown)) {
		unknown = append(unknown, kv.UnknownKey{Key: []byte(key), Reason: r.unknown[key]})
	}
	return unknown, slices.Clone(r.gaps)
}

// Err returns an error that wraps [kv.ErrHistoryGap] if earlier reads may have missed keys because
// the history is incomplete.
//
// Err does not always notice when a range read has missed keys with a lease or TTL. If these keys
// matter, check [Reader.Missing] for a gap whose Series is [kv.SeriesBusy].
func (r *Reader) Err() error {
	unknown, gaps := r.Missing()
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case len(unknown) > 0:
		text := fmt.Sprintf("the old state of %s is unknown: %s", quote(unknown[0].Key), skipReasons[unknown[0].Reason].Explain())
		if unknown[0].Reason == kv.ValueInGap && len(gaps) > 0 {
			text += " (" + cmp.Or(mainGap(gaps), &gaps[0]).String() + ")"
		}
		if len(unknown) > 1 {
			text += fmt.Sprintf("; %d keys are unknown", len(unknown))
		}
		return gapError("%s", text)
	case r.hidden != nil:
		return gapError("the history lacks %v; keys that were deleted in this range are missing", r.hidden)
	}
	return nil
}

func gapError(format string, args ...any) error {
	return &kv.Error{Code: kv.OutOfRange, Message: fmt.Sprintf(format, args...), Err: kv.ErrHistoryGap}
}

// quote returns a key for an error message.
func quote(key []byte) string {
	const most = 100
	if len(key) > most {
		return fmt.Sprintf("%q…", key[:most])
	}
	return fmt.Sprintf("%q", key)
}

func (r *Reader) readJournal(ctx context.Context, read kv.Range) (res kv.RangeResult, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	inKeyOrder := read.Sort.By == kv.SortByKey && read.Sort.Order != kv.Descending
	memory := budget{reserve: read.Reserve}
	var last []byte // the last key of the result; nil until the result has reached its limit
	for next := read.Key; next != nil && (last == nil || !read.NoCount); next = r.page.Next {
		if err := r.load(ctx, &read, next); err != nil {
			return kv.RangeResult{}, err
		}
		first, _ := slices.BinarySearchFunc(r.page.KVs, next, func(k kv.KeyValue, key []byte) int { return bytes.Compare(k.Key, key) })
		for _, k := range r.page.KVs[first:] {
			res.Count++
			if read.CountOnly || !inBounds(&read, &k) {
				continue
			}
			if inKeyOrder && read.Limit > 0 && int64(len(res.KVs)) == read.Limit {
				res.More, last = true, res.KVs[read.Limit-1].Key
				if read.NoCount {
					break
				}
				continue
			}
			res.KVs = append(res.KVs, *clone(&k, bytes.Clone(k.Key)))
			if err := memory.add(int64(len(k.Key) + len(k.Value))); err != nil {
				return kv.RangeResult{}, err
			}
		}
		r.noteMissing(next, last)
	}
	res.Header = r.page.Header
	if !inKeyOrder {
		sortResult(&res, &read)
	}
	return res, nil
}

// load fetches one page of range results from the history, beginning at the given key, and caches
// it in r.page. It does nothing if r.page already covers that key.
func (r *Reader) load(ctx context.Context, read *kv.Range, start []byte) error {
	want := kv.PastRange{
		Key: bytes.Clone(start), End: bytes.Clone(read.End), Revision: read.Revision, Limit: kv.MaxHistoryLimit, Level: read.Level,
		KeysOnly: read.CountOnly || read.KeysOnly && read.Sort.By != kv.SortByValue,
	}
	have := &r.request
	if have.Revision == want.Revision && have.KeysOnly == want.KeysOnly && len(want.End) > 0 && bytes.Equal(have.End, want.End) &&
		bytes.Compare(have.Key, start) <= 0 && (r.page.Next == nil || bytes.Compare(start, r.page.Next) < 0) {
		return nil
	}
	page, err := r.store.RangeAt(ctx, want)
	if err == nil {
		r.request, r.page = want, page
	}
	return err
}

// noteMissing records where the history of a key range is incomplete, so that [Reader.Missing] can
// report it. The end of the range is exclusive, and nil means no end.
func (r *Reader) noteMissing(first, last []byte) {
	for _, u := range r.page.Unknown {
		if bytes.Compare(u.Key, first) >= 0 && (last == nil || bytes.Compare(u.Key, last) < 0) {
			r.unknown[string(u.Key)] = u.Reason
		}
	}
	if len(r.request.End) == 0 && len(r.page.KVs) == 1 { // a single key that was found is exact, even if the history has gaps
		return
	}
	r.gaps = addGaps(r.gaps, r.page.Gaps)
	r.hidden = cmp.Or(r.hidden, mainGap(r.page.Gaps))
	if len(r.page.Gaps) > 0 && (len(r.request.End) == 0 || bytes.HasPrefix(first, []byte(kv.ReservedPrefix))) {
		r.hidden = cmp.Or(r.hidden, &r.page.Gaps[0])
	}
}

func inBounds(r *kv.Range, k *kv.KeyValue) bool {
	return k.ModRevision >= r.MinMod && (r.MaxMod == 0 || k.ModRevision <= r.MaxMod) &&
		k.CreateRevision >= r.MinCreate && (r.MaxCreate == 0 || k.CreateRevision <= r.MaxCreate)
}

func sortResult(res *kv.RangeResult, r *kv.Range) {
	slices.SortStableFunc(res.KVs, func(a, b kv.KeyValue) int {
		if r.Sort.Order == kv.Descending {
			a, b = b, a
		}
		switch r.Sort.By {
		case kv.SortByVersion:
			return cmp.Compare(a.Version, b.Version)
		case kv.SortByCreate:
			return cmp.Compare(a.CreateRevision, b.CreateRevision)
		case kv.SortByMod:
			return cmp.Compare(a.ModRevision, b.ModRevision)
		case kv.SortByValue:
			return bytes.Compare(a.Value, b.Value)
		}
		return bytes.Compare(a.Key, b.Key)
	})
	if r.Limit > 0 && int64(len(res.KVs)) > r.Limit {
		res.KVs, res.More = res.KVs[:r.Limit], true
	}
	for i := 0; r.KeysOnly && i < len(res.KVs); i++ {
		res.KVs[i].Value = nil
	}
}
