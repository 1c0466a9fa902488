package lease

import (
	"cmp"
	"iter"

	"github.com/concord-kv/concord/kv"
)

// creator is a caller that has created leases.
type creator struct {
	name   string // all leases of the creator share this string
	leases int64
}

// SetCreator records name as the creator of the lease id. It returns true if the lease exists and
// had no creator before.
func (t *Table) SetCreator(id kv.LeaseID, name string) bool {
	r, ok := t.leases.Get(id)
	if !ok || r.creator != "" {
		return false
	}
	r.creator = t.countLeases(name, 1)
	t.leases.Set(id, r)
	return true
}

// countLeases adds n to the lease count of the named creator. It returns an interned copy of name,
// so that all leases of this creator share one string.
func (t *Table) countLeases(name string, n int64) string {
	if name == "" {
		return ""
	}
	c, _ := t.creators.Get(name)
	c.name = cmp.Or(c.name, name)
	c.leases += n
	if c.leases == 0 {
		t.creators.Delete(name)
	} else {
		t.creators.Set(c.name, c)
	}
	return c.name
}

// CreatedBy returns how many of the current leases were created by the named caller.
func (t *Table) CreatedBy(name string) int64 {
	c, _ := t.creators.Get(name)
	return c.leases
}

// Creators yields the name of each caller that has created an existing lease, with the number of
// its leases. The names are sorted.
func (t *Table) Creators() iter.Seq2[string, int64] {
	return func(yield func(string, int64) bool) {
		t.creators.Scan(func(name string, c creator) bool { return yield(name, c.leases) })
	}
}
