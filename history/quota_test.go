package history_test

import (
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestLargeUndoInFullQuota(t *testing.T) {
	f := start(t)
	_, err := f.SetQuota(f.ctx, kv.QuotaChange{Prefix: "q/", MaxKeys: new(int64(2))})
	f.check(err)
	before := f.write("q/a=1 q/b=2")
	f.write("-q/")
	f.write("q/y=3 q/z=4")
	f.compact()
	r := prefixTo("q/", before)
	r.Limits.Ops = 2
	f.equal(len(f.undo(r)), 2)
	f.expect("q/a=1 q/b=2")
}
