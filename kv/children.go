package kv

import (
	"bytes"
	"context"
	"slices"
)

// ChildrenRequest selects the direct children of a key prefix, like a directory listing.
type ChildrenRequest struct {
	// Prefix is the key prefix whose children are listed. An empty prefix lists the top level.
	Prefix []byte
	// Delimiter ends a level; empty means "/".
	Delimiter string
	// After is the [Child.Key] after which the list continues; empty means from the first child.
	After []byte
	// Revision is the revision to read; 0 means the latest.
	Revision Revision
	// Limit is the maximum number of [Child] items to return; 0 means no limit.
	Limit int
	Level ReadLevel
	// NoCount allows the store to skip counting the keys below each child prefix, such as "a/".
	// [Child.Count] may then be 0 for these children.
	NoCount bool
}

// Child is a key, or a group of keys with a common prefix.
type Child struct {
	// Key is the complete key, such as "a/b". If [Child.Group] is true, Key is a prefix that ends
	// with the delimiter, such as "a/".
	Key []byte
	// Group is true if the child stands for all keys with a common prefix, like a subdirectory. For
	// example, listing the keys "a" and "a/b" gives two children: the key "a" and the group "a/".
	Group bool
	// Count is 1 if this child is a single key. If the child is a common prefix, such as "a/",
	// Count is the number of keys under it.
	Count int64
	// KV contains the key and its metadata, but not its value. It is the zero value if
	// [Child.Group] is true.
	KV KeyValue
}

// ChildrenResult is the result of [Children].
type ChildrenResult struct {
	// Header contains the revision that was read.
	Header
	// Children are in key order.
	Children []Child
	// More is true if there are more children than [ChildrenRequest.Limit].
	More bool
}

// Page sizes of Children, in keys.
const (
	minChildrenPage = 4
	maxChildrenPage = 1000
)

// readBatch is the number of reads that [Children] and [GetKeys] combine in one transaction. It is
// below the default limit of etcd for the operations of a transaction, which is 128.
const readBatch = 100

// Children lists the direct children of a key prefix, like a directory listing. It skips the keys
// inside each group (see [Child]) instead of reading them. The time therefore depends on the number
// of children and not on the number of keys. All children are from the same revision.
func Children(ctx context.Context, s KV, r ChildrenRequest) (ChildrenResult, error) {
	if r.Delimiter == "" {
		r.Delimiter = "/"
	}
	l := childrenLister{request: r, store: s}
	if err := l.list(ctx); err != nil {
		return ChildrenResult{}, err
	}
	if r.Limit > 0 && len(l.result.Children) > r.Limit {
		l.result.Children, l.result.More = l.result.Children[:r.Limit], true
		l.partial = slices.DeleteFunc(l.partial, func(child int) bool { return child >= r.Limit })
	}
	if !r.NoCount {
		if err := l.count(ctx); err != nil {
			return ChildrenResult{}, err
		}
	}
	return l.result, nil
}

type childrenLister struct {
	request ChildrenRequest
	store   KV
	result  ChildrenResult
	// partial lists the prefixes, such as "a/", whose keys are not all counted yet. Each element is
	// an index into result.Children.
	partial []int
}

// list collects the direct children of the requested key prefix, with repeated range reads. It
// stops early when it has found more children than requested.
func (l *childrenLister) list(ctx context.Context) error {
	r := &l.request
	end := Prefix(r.Prefix)
	page := int64(minChildrenPage)
	for next := l.start(); next != nil && (FromKey(end) || bytes.Compare(next, end) < 0); {
		res, err := l.store.Range(ctx, Range{
			Key: next, End: end, Revision: r.Revision, Limit: page, KeysOnly: true, NoCount: true, Level: r.Level,
		})
		if err != nil {
			return err
		}
		if r.Revision == 0 { // read all further pages at the revision of the first one
			r.Revision = res.Revision
		}
		l.result.Header = Header{Revision: r.Revision, Time: res.Time}
		before := len(l.result.Children)
		for i := range res.KVs {
			l.add(&res.KVs[i])
		}
		if !res.More {
			return nil
		}
		last := len(l.result.Children) - 1
		if l.result.Children[last].Group {
			l.partial = append(l.partial, last)
		}
		if r.Limit > 0 && last >= r.Limit {
			return nil
		}
		next = l.after(l.result.Children[last].Key)
		if 2*(last+1-before) > len(res.KVs) {
			page = min(4*page, maxChildrenPage)
		} else {
			page = max(page/4, minChildrenPage)
		}
	}
	return nil
}

func (l *childrenLister) start() []byte {
	first := l.request.Prefix
	if len(first) == 0 {
		first = []byte{0}
	}
	if bytes.Compare(l.request.After, first) < 0 {
		return first
	}
	return l.after(l.request.After)
}

// after returns the key at which the listing continues after the given key, or nil if no key can
// follow. If the given key is in a group such as "a/", the whole group is skipped.
func (l *childrenLister) after(key []byte) []byte {
	group := l.group(key)
	if group == nil {
		return append(bytes.Clone(key), 0)
	}
	if next := Prefix(group); !FromKey(next) {
		return next
	}
	return nil
}

func (l *childrenLister) group(key []byte) []byte {
	name, ok := bytes.CutPrefix(key, l.request.Prefix)
	i := bytes.Index(name, []byte(l.request.Delimiter))
	if !ok || i < 0 {
		return nil
	}
	return key[:len(l.request.Prefix)+i+len(l.request.Delimiter)]
}

// add adds key k to the result: as a new child, or by incrementing the Count of its group.
func (l *childrenLister) add(k *KeyValue) {
	group := l.group(k.Key)
	last := len(l.result.Children) - 1
	switch {
	case group == nil:
		l.result.Children = append(l.result.Children, Child{Key: k.Key, Count: 1, KV: *k})
	case last >= 0 && l.result.Children[last].Group && bytes.Equal(l.result.Children[last].Key, group):
		l.result.Children[last].Count++
	default:
		l.result.Children = append(l.result.Children, Child{Key: bytes.Clone(group), Group: true, Count: 1})
	}
}

// count asks the store for the exact number of keys under each listed prefix whose [Child.Count] is
// still incomplete.
func (l *childrenLister) count(ctx context.Context) error {
	for len(l.partial) > 0 {
		batch := l.partial[:min(readBatch, len(l.partial))]
		l.partial = l.partial[len(batch):]
		ops := make([]Op, len(batch))
		for i, child := range batch {
			key := l.result.Children[child].Key
			ops[i] = Op{Kind: OpRange, Range: &Range{Key: key, End: Prefix(key), Revision: l.request.Revision, CountOnly: true}}
		}
		res, err := l.store.Txn(ctx, Txn{Success: ops})
		if err != nil {
			return err
		}
		for i, child := range batch {
			l.result.Children[child].Count = res.Ops[i].Range.Count
		}
	}
	return nil
}
