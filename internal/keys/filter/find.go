package filter

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// Result is the result of [Find].
type Result struct {
	// RangeResult contains the matching keys. Its Count is exact if More is false. If More is true,
	// Count is only a lower bound, and exceeds the limit of the request.
	kv.RangeResult
	// Scanned is the number of keys that were read.
	Scanned int64
	// Skipped counts the keys for which the filter could not be evaluated. Their value is too
	// large or too deep, or is not a JSON object. These keys count as not matching.
	Skipped int64
	// Hint is a message for the user if the filter uses a JSON field that no value contains, for
	// example because its name is misspelled. Otherwise Hint is empty.
	Hint string
}

// Find returns up to r.Limit keys from the range r that match the filter. It reads all keys at the
// same revision.
func Find(ctx context.Context, s kv.KV, r kv.Range, f *Filter) (Result, error) {
	var out Result
	limit := r.Limit
	ordered := r.Sort.Order != kv.Descending && r.Sort.By == kv.SortByKey
	size := int64(0)
	var seen seenFields
	err := scan(ctx, s, r, f, func(page kv.RangeResult) (more bool, err error) {
		out.Header = page.Header
		for i := range page.KVs {
			k := &page.KVs[i]
			out.Scanned++
			match, err := f.match(ctx, k, &seen)
			if err != nil && ctx.Err() != nil {
				return false, ctx.Err()
			}
			if err != nil {
				out.Skipped++
			}
			if !match {
				continue
			}
			out.Count++
			if ordered && limit > 0 && out.Count > limit {
				out.More = true
				return false, nil
			}
			if r.CountOnly {
				continue
			}
			if r.KeysOnly && r.Sort.By != kv.SortByValue {
				k.Value = nil
			}
			size += int64(len(k.Key)+len(k.Value)) + keyOverhead
			if r.Reserve != nil {
				if err := r.Reserve(size); err != nil {
					return false, err
				}
			}
			out.KVs = append(out.KVs, k.Clone())
		}
		return true, nil
	})
	if err != nil {
		return Result{}, err
	}
	if !ordered {
		sortKeys(out.KVs, r.Sort)
		if limit > 0 && int64(len(out.KVs)) > limit {
			out.KVs, out.More = out.KVs[:limit:limit], true
		}
	}
	if r.KeysOnly {
		for i := range out.KVs {
			out.KVs[i].Value = nil
		}
	}
	if !out.More {
		out.Hint = seen.hint(f.fields)
	}
	return out, nil
}

// keyOverhead is the approximate memory of a [kv.KeyValue] without its key and value.
const keyOverhead = 100

// scan reads the range r in pages, in key order and at one revision. It passes each page to the
// callback, and stops when the callback returns false. scan does not apply the limit, the sort
// order or the filter; the caller must do that.
func scan(ctx context.Context, s kv.KV, r kv.Range, f *Filter, take func(kv.RangeResult) (bool, error)) error {
	r.KeysOnly = r.KeysOnly && f != nil && !f.UsesValue() && r.Sort.By != kv.SortByValue
	r.Sort, r.CountOnly, r.Limit, r.Reserve = kv.Sort{}, false, 1000, nil
	pages := pager.Pager{Store: s, Rest: r}
	for {
		page, err := pages.Next(ctx, 0)
		if err != nil {
			return err
		}
		page.Header = pages.Header
		if more, err := take(page); err != nil || !more || !page.More {
			return err
		}
	}
}

// sortKeys sorts keys in the same way as a range request with this [kv.Sort]. The input must
// already be sorted by key.
func sortKeys(keys []kv.KeyValue, by kv.Sort) {
	slices.SortStableFunc(keys, func(a, b kv.KeyValue) int {
		order := 0
		switch by.By {
		case kv.SortByKey:
			order = bytes.Compare(a.Key, b.Key)
		case kv.SortByVersion:
			order = cmp.Compare(a.Version, b.Version)
		case kv.SortByCreate:
			order = cmp.Compare(a.CreateRevision, b.CreateRevision)
		case kv.SortByMod:
			order = cmp.Compare(a.ModRevision, b.ModRevision)
		case kv.SortByValue:
			order = bytes.Compare(a.Value, b.Value)
		}
		if by.Order == kv.Descending {
			return -order
		}
		return order
	})
}

// Limits of the collected JSON field names: their number, and the length of each in bytes.
const maxSeenNames, maxSeenName = 1000, 100

// seenFields collects the names of JSON fields, to detect misspelled names in a filter.
type seenFields struct {
	used    []bool // whether a value has the field of the filter with this index
	objects int
	names   map[string]bool // the field names of the first 100 objects
}

func (s *seenFields) add(fields []string, object map[string]json.RawMessage) {
	if s.used == nil {
		s.used, s.names = make([]bool, len(fields)), map[string]bool{}
	}
	for i, name := range fields {
		if !s.used[i] {
			_, s.used[i] = object[name]
		}
	}
	s.objects++
	if s.objects <= 100 {
		for name := range object { // the order does not matter: hint sorts the names
			if len(s.names) < maxSeenNames && len(name) <= maxSeenName {
				s.names[name] = true
			}
		}
	}
}

// hint helps the user to find a typo in a filter. It returns a message if the filter names a field
// that none of the scanned JSON values has, and otherwise "".
func (s *seenFields) hint(fields []string) string {
	for i, used := range s.used {
		if used {
			continue
		}
		var names []string
		for name := range s.names { // the order does not matter: names is sorted
			names = append(names, name)
		}
		slices.Sort(names)
		text := fmt.Sprintf("no value has the field %s", fields[i])
		if fields[i] == "revision" {
			return text + "; the revisions of a key are create_revision and mod_revision"
		}
		if near := closest(fields[i], names); near != "" {
			return fmt.Sprintf("%s; the closest field is %s", text, near)
		}
		return fmt.Sprintf("%s; if it is a text, write it in quotes: %q", text, fields[i])
	}
	return ""
}
