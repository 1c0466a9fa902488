package doctor

import (
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestLowMemoryIsAFindingUnlessItCanBeFreed(t *testing.T) {
	for name, c := range map[string]struct {
		report kv.MemberReport
		old    int64
		want   int
	}{
		"low":           {report: kv.MemberReport{MemoryLimit: 100, MemoryUsed: 81}, want: 1},
		"enough":        {report: kv.MemberReport{MemoryLimit: 100, MemoryUsed: 80}},
		"old revisions": {report: kv.MemberReport{MemoryLimit: 100, MemoryUsed: 85}, old: 20},
		"full":          {report: kv.MemberReport{MemoryLimit: 100, MemoryUsed: 90, MemoryFull: true}},
		"no limit":      {report: kv.MemberReport{MemoryUsed: 81}},
	} {
		e := &ownExamination{Doctor: new(Doctor)}
		e.checkMemory(&c.report, c.old)
		if len(e.all) != c.want {
			t.Errorf("%s: got %v, want %d findings", name, e.all, c.want)
		}
	}
}
