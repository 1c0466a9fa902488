// Package pager reads a range of keys in pages of limited size, all at one revision, and writes a
// large change in several transactions.
package pager

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// MaxBytes limits the size of a page of keys, unless the page has only one key. Over the network
// the limit is approximate, because the client has to guess how many keys fit.
const MaxBytes = 1 << 20

const (
	firstKeys = 100
	maxKeys   = 10_000
	// factor controls how fast the number of keys per page changes. The next page has at most this
	// many times the keys of the previous page. After a page was too large, the number of keys is
	// divided by this constant.
	factor = 8
	// keyOverhead is the approximate memory of a [kv.KeyValue] without its key and value.
	keyOverhead = 100
)

var errLargePage = errors.New("page is too large")

// Reader is the part of [kv.KV] that reads a page.
type Reader interface {
	Range(ctx context.Context, r kv.Range) (kv.RangeResult, error)
}

// ReaderFunc is a function that reads a page.
type ReaderFunc func(ctx context.Context, r kv.Range) (kv.RangeResult, error)

func (f ReaderFunc) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) { return f(ctx, r) }

// Prefix returns the range of the keys that start with prefix. An empty prefix selects all keys.
func Prefix[K kv.Bytes](prefix K) kv.Range {
	if len(prefix) == 0 {
		return kv.Range{Key: []byte{0}, End: []byte{0}}
	}
	return kv.Range{Key: []byte(prefix), End: kv.Prefix([]byte(prefix))}
}

// Pages yields the pages of r, see [Pager]. It yields at least one page, which can be empty, and
// ends after an error.
func Pages(ctx context.Context, s Reader, r kv.Range) iter.Seq2[kv.RangeResult, error] {
	return func(yield func(kv.RangeResult, error) bool) {
		p := Pager{Store: s, Rest: r}
		for {
			page, err := p.Next(ctx, 0)
			if !yield(page, err) || err != nil || !page.More {
				return
			}
		}
	}
}

// Pager reads one page per call. It is for callers that skip keys or read several ranges; others
// use [Pages].
type Pager struct {
	Store Reader
	// Rest is the range of keys that remains to be read, in key order. Rest.Limit is the number of
	// keys in the next page; 0 means 100. If Rest.Revision is 0, the first read sets it to the
	// current revision. The caller may change Rest.Key and Rest.End between pages.
	Rest kv.Range
	// OneMember is true if all pages are read from the same member. Only the first page then needs
	// a quorum. The later pages use the same revision, which that member has already applied.
	OneMember bool
	// Header is the header of the first response.
	Header kv.Header

	origin Origin
}

// Next reads the next page of keys. If most > 0, the page has at most that many keys. In the
// result, Revision is the revision at which the keys were read, and More is false on the last page.
func (p *Pager) Next(ctx context.Context, most int64) (kv.RangeResult, error) {
	r := p.Rest
	r.Limit, r.NoCount = cmp.Or(r.Limit, firstKeys), true
	if most > 0 {
		r.Limit = min(r.Limit, most)
	}
	page, err := p.read(p.origin.Bind(ctx), r)
	if err != nil {
		return kv.RangeResult{}, err
	}
	if p.Header.Revision == 0 {
		p.Header = page.Header
		p.Rest.Revision = cmp.Or(p.Rest.Revision, page.Revision)
		if p.OneMember {
			p.Rest.Level = kv.Eventual
		}
	}
	page.Header = kv.Header{Revision: p.Rest.Revision, Time: p.Header.Time}
	if len(page.KVs) == 0 {
		page.More = false
		return page, nil
	}
	p.Rest.Key = append(bytes.Clone(page.KVs[len(page.KVs)-1].Key), 0)
	p.Rest.Limit = nextLimit(page.KVs)
	return page, nil
}

// read executes the range request r. If the result is too large for a page or for the server, it
// tries again with a lower limit of keys.
func (p *Pager) read(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	r.Reserve = func(size int64) error {
		switch {
		case size > MaxBytes && r.Limit > 1:
			return errLargePage
		case p.Rest.Reserve != nil:
			return p.Rest.Reserve(size)
		}
		return nil
	}
	for {
		page, err := p.Store.Range(ctx, r)
		// Detect that the server has refused the read because the result would exceed the server's
		// memory limit.
		refused := err != nil && kv.CodeOf(err) == kv.ResourceExhausted && !retry.Temporary(err)
		if r.Limit == 1 || !refused && !errors.Is(err, errLargePage) {
			return page, err
		}
		r.Limit = max(1, r.Limit/factor)
	}
}

// nextLimit returns how many keys to request after the given page.
func nextLimit(page []kv.KeyValue) int64 {
	n, size := int64(len(page)), int64(0)
	for i := range page {
		size += int64(len(page[i].Key)+len(page[i].Value)) + keyOverhead
	}
	// Request as many keys as would fill 3/4 of MaxBytes, if they are as large on average as the
	// keys of the previous page.
	return max(1, min(n*(MaxBytes*3/4)/size, max(factor*n, firstKeys), maxKeys))
}
