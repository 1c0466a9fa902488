package journal

import (
	"fmt"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

func TestCheckFindsDamageInEachByte(t *testing.T) {
	c := newCluster(t, 1)
	m := c.members[0]
	c.txn(put("a", "1"))
	m.Close()
	check := func(what string, damaged int) {
		if r, err := Check(m.fs, m.dir); err != nil || r.Files != 1 || len(r.Damage) != damaged {
			t.Fatalf("%s: got %+v and %v, want %d damaged files", what, r, err, damaged)
		}
	}
	check("valid file", 0)
	for name, data := range m.files(t) {
		for i := range int64(len(data)) {
			_ = m.fs.(*vfs.Mem).Flip(name, i, 1)
			check(fmt.Sprint("byte ", i), 1)
			_ = m.fs.(*vfs.Mem).Flip(name, i, 1)
		}
	}
}
