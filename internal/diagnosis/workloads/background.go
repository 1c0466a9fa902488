package workloads

import (
	"context"
	"runtime"

	"github.com/concord-kv/concord/kv"
)

// maxPageKeys keeps the work on one page well below a millisecond.
const maxPageKeys = 1000

// background is a store for scans that must not hold up writes. Go lets a goroutine compute for
// 10 ms before others get its core, so a scan reads small pages, and yields between them.
type background struct{ kv.KV }

func (b background) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	r.Limit = min(r.Limit, maxPageKeys) // a read without a limit keeps none
	runtime.Gosched()
	return b.KV.Range(ctx, r)
}
