package keysapi

import (
	"bytes"
	"context"
	"errors"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/kv"
)

// Limits of one read of a pager.
const (
	firstPageKeys = 100
	maxPageKeys   = 10_000
	maxPageBytes  = 1 << 20
)

// errLargePage aborts the read of a page that is larger than maxPageBytes. The pager then repeats
// the read with fewer keys.
var errLargePage = errors.New("page is too large")

// pager reads a range in pages, so that it uses little memory. All pages have the same revision.
type pager struct {
	ctx   context.Context
	store httpapi.Store
	// read is the request for the next page; read.Key is the first key of that page.
	read kv.Range
	// header is that of the first read.
	header kv.Header
}

// next reads the next page of at most limit keys up to end.
func (p *pager) next(limit int64, end []byte) (kv.RangeResult, error) {
	page := p.read
	page.End, page.Limit = end, limit
	page.Reserve = func(size int64) error {
		if size > maxPageBytes && page.Limit > 1 {
			return errLargePage
		}
		return nil
	}
	for {
		res, err := p.store.Range(p.ctx, page)
		if errors.Is(err, errLargePage) {
			page.Limit = max(1, page.Limit/8)
			continue
		}
		if err != nil {
			return res, err
		}
		if p.header.Revision == 0 {
			p.header = res.Header
			if p.read.Revision == 0 {
				p.read.Revision = res.Revision
			}
			p.read.Level = kv.Eventual // this member already has the revision
		}
		if n := len(res.KVs); n > 0 {
			p.read.Key = append(bytes.Clone(res.KVs[n-1].Key), 0)
		}
		return res, nil
	}
}
