package wiring_test

import (
	"context"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// wrapper changes the keys of reads, or the values in their results.
type wrapper struct {
	*concord.Node
	prefix, suffix string
}

func (w wrapper) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	r.Key = append([]byte(w.prefix), r.Key...)
	res, err := w.Node.Range(ctx, r)
	for i, k := range res.KVs {
		res.KVs[i].Key, res.KVs[i].Value = k.Key[len(w.prefix):], append(k.Value, w.suffix...)
	}
	return res, err
}

type declaring struct{ wrapper }

func (d declaring) Capabilities() kv.Capabilities {
	c := d.Node.Capabilities()
	c.Owner = d
	return c
}

func TestFind(t *testing.T) {
	n := concordtest.Start(t, 1).Node(0)
	const byKey = "^Quotas Schemas History$"
	prefixed := wrapper{Node: n, prefix: "pub/"}
	for name, c := range map[string]struct {
		store   kv.Store
		cluster kv.Cluster
		hidden  string
	}{
		"member":                 {n, n, "^$"},
		"embedded member":        {wrapper{Node: n}, wrapper{Node: n}, "^$"},
		"only a store":           {struct{ kv.Store }{n}, n, "^$"},
		"prefix":                 {prefixed, n, byKey},
		"prefix, both arguments": {prefixed, prefixed, byKey},
		"encoded values":         {wrapper{Node: n, suffix: "x"}, n, byKey},
		"stated capabilities":    {declaring{prefixed}, declaring{prefixed}, "^$"},
		"hidden methods":         {struct{ kv.Store }{n}, struct{ concord.Admin }{n}, " History Level "},
	} {
		m := wiring.Find(c.store, c.cluster)
		if got := strings.Join(m.Hidden, " "); !regexp.MustCompile(c.hidden).MatchString(got) {
			t.Errorf("%s: hidden functions %q, want %q", name, got, c.hidden)
		}
		if want := c.hidden == "^$"; (m.History != nil) != want || m.TokenLimits == nil {
			t.Errorf("%s: history %t and limits of tokens %t, want %t and true", name, m.History != nil, m.TokenLimits != nil, want)
		}
	}
}

// counting counts the reads that it passes to a member.
type counting struct {
	*concord.Node
	reads *int
}

func (c counting) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	*c.reads++
	return c.Node.Range(ctx, r)
}

// offering has its own Handle, as concord.Node has.
type offering struct {
	counting
	wiring.Handle
}

// missingFunctions returns the names of the nil fields of m, except those that clients do not
// notice.
func missingFunctions(m wiring.Member) (names []string) {
	for _, field := range reflect.VisibleFields(reflect.TypeOf(m)) {
		switch field.Name {
		case "Capabilities", "Hidden", "Owner", "CallbackWatcher", "KeepAliveMany":
		case "MemberRules": // only 'concord etcd' sets it
		default:
			if reflect.ValueOf(m).FieldByIndex(field.Index).IsNil() {
				names = append(names, field.Name)
			}
		}
	}
	return names
}

func TestMemberIsWiredWithoutRead(t *testing.T) {
	n := concordtest.Start(t, 1).Node(0)
	if wiring.OfferedBy(n) == nil {
		t.Error("a Node does not offer its member directly")
	}
	// No observer receives the probe, so a store with its own Handle counts the reads.
	reads := 0
	store := &offering{counting: counting{Node: n, reads: &reads}}
	store.Handle = wiring.NewHandle(store, n.Admin().(wiring.Source))
	for name, s := range map[string]kv.Store{"Node": n, "store with a Handle": store} {
		if missing := missingFunctions(wiring.Find(s, n)); len(missing) > 0 {
			t.Errorf("%s: the functions %v are missing", name, missing)
		}
	}
	if reads != 0 {
		t.Errorf("%d reads, want none", reads)
	}
}

func TestWrapperIsWiredWithOneRead(t *testing.T) {
	n := concordtest.Start(t, 1).Node(0)
	reads := 0
	embedding := counting{Node: n, reads: &reads}
	type notComparable struct {
		counting
		_ []int
	}
	for name, store := range map[string]kv.Store{
		"embedded member": embedding,
		"hidden methods":  struct{ kv.Store }{embedding},
		"not comparable":  notComparable{counting: embedding},
	} {
		reads = 0
		missing := missingFunctions(wiring.Find(store, n))
		if len(missing) > 0 || reads != 1 {
			t.Errorf("%s: missing functions %v after %d reads, want none after 1", name, missing, reads)
		}
	}
}
