package doctor

import (
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestDetailIsNeitherStoredNorKept(t *testing.T) {
	var r Record
	dir := t.TempDir()
	r.setCurrent([]kv.Finding{{Kind: "refusals", Detail: "payroll"}})
	r.save(dir)
	if got := readHistory(dir).Findings[0].Detail; got != "" {
		t.Errorf("the file has the detail %q", got)
	}
	if got := r.since(0).Findings[0].Detail; got != "payroll" {
		t.Errorf("the current finding has the detail %q", got)
	}
	r.setCurrent(nil)
	if got := r.since(recurrence).Findings[0].Detail; got != "" {
		t.Errorf("the ended finding has the detail %q", got)
	}
}
