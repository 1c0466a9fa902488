package workloads

import (
	"context"
	"fmt"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// pageSizes records the keys that are read through it.
type pageSizes struct {
	kv.KV
	largest, total int
}

func (p *pageSizes) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	page, err := p.KV.Range(ctx, r)
	p.largest = max(p.largest, len(page.KVs))
	p.total += len(page.KVs)
	return page, err
}

func TestExaminationReadsSmallPages(t *testing.T) {
	inScene(t, func(ctx context.Context, s *scene) {
		const batches, perBatch = 50, 100
		for batch := range batches {
			var puts kv.Txn
			for i := range perBatch {
				puts.Success = append(puts.Success, kv.Op{Kind: kv.OpPut, Key: fmt.Append(nil, "k", batch, "/", i)})
			}
			if _, err := s.Txn(ctx, puts); err != nil {
				t.Fatal(err)
			}
		}
		pages := &pageSizes{KV: s.Node}
		if _, err := s.examiner.Examine(ctx, pages); err != nil {
			t.Fatal(err)
		}
		if pages.largest > maxPageKeys || pages.total < batches*perBatch {
			t.Errorf("the examination has read %d keys, up to %d at once", pages.total, pages.largest)
		}
	})
}
