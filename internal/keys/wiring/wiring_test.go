package wiring_test

import (
	"context"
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
		"hidden methods":         {struct{ kv.Store }{n}, struct{ concord.Admin }{n}, " History MemberLevel Level "},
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
