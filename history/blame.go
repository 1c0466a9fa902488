package history

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// BlameRequest selects current keys.
type BlameRequest struct {
	// Key and End select the keys, as in [DiffRequest].
	Key, End []byte
	// Limit is the maximum number of keys, at most [kv.MaxHistoryLimit]; 0 means
	// [kv.DefaultHistoryLimit].
	Limit int
	// Start is the [BlameResult.Next] of the previous result, or nil.
	Start []byte
}

// BlameResult is the result of [Blame].
type BlameResult struct {
	Revision kv.Revision
	// Keys contains one page of keys, in key order. A page can be empty even if it is not the last
	// one; see Next.
	Keys []LastChange
	// Gaps lists ranges of revisions that are missing from the history. If a key was last changed
	// in such a range, its [LastChange.Record] is nil.
	Gaps []kv.HistoryGap
	// Next is the key at which the rest starts, or nil.
	Next []byte
	// Hidden counts the keys that were left out of the result because they start with
	// [kv.ReservedPrefix].
	Hidden int
}

// LastChange describes the put that wrote the current value of a key.
type LastChange struct {
	Key      []byte
	Revision kv.Revision
	// Record gives the time and the author of the put; its list of changed keys is left empty.
	// Record is nil if this revision is missing from the history.
	Record *kv.HistoryRecord
}

// revisionsPerQuery is the maximum number of revisions in one history query. It keeps the URL of
// the query below 8 KiB, the limit of common proxies.
const revisionsPerQuery = 250

// Blame returns the author and the time of the last change of each key.
func Blame(ctx context.Context, s Store, r BlameRequest) (BlameResult, error) {
	read := kv.Range{Key: r.Key, End: r.End, KeysOnly: true, NoCount: true}
	read.Limit = int64(min(cmp.Or(r.Limit, kv.DefaultHistoryLimit), kv.MaxHistoryLimit))
	if bytes.Compare(r.Start, r.Key) > 0 && len(r.End) > 0 {
		read.Key = r.Start
	}
	current, err := s.Range(ctx, read)
	if err != nil {
		return BlameResult{}, err
	}
	res := BlameResult{Revision: current.Revision}
	if current.More {
		res.Next = append(bytes.Clone(current.KVs[len(current.KVs)-1].Key), 0)
	}
	records := map[kv.Revision]*kv.HistoryRecord{}
	for _, k := range current.KVs {
		if isHidden(k.Key, r.Key) {
			res.Hidden++
		} else {
			res.Keys, records[k.ModRevision] = append(res.Keys, LastChange{Key: k.Key, Revision: k.ModRevision}), nil
		}
	}
	for revisions := range slices.Chunk(slices.Sorted(maps.Keys(records)), revisionsPerQuery) {
		q := kv.HistoryQuery{Key: r.Key, End: r.End, Series: keySeries, Revisions: revisions, NoChanges: true, Limit: len(revisions)}
		for page, err := range Pages(ctx, s, q) {
			if err != nil {
				return BlameResult{}, err
			}
			for i := range page.Records {
				records[page.Records[i].Revision] = &page.Records[i]
			}
			res.Gaps = addGaps(res.Gaps, page.Gaps)
		}
	}
	for i := range res.Keys {
		res.Keys[i].Record = records[res.Keys[i].Revision]
	}
	res.Gaps = slices.DeleteFunc(res.Gaps, func(g kv.HistoryGap) bool {
		return !slices.ContainsFunc(res.Keys, func(k LastChange) bool { return k.Record == nil && g.From <= k.Revision && k.Revision <= g.To })
	})
	return res, nil
}

// keySeries selects the records of changes of keys.
const keySeries = kv.SeriesMain | kv.SeriesBusy
