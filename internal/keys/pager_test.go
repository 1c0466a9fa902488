package keys_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// filled returns a store with one key per size.
func filled(t *testing.T, sizes []int) *kvtest.Model {
	m := kvtest.NewModel(kv.Limits{})
	for i, size := range sizes {
		if _, err := kv.Put(t.Context(), m, fmt.Sprintf("k%04d", i), strings.Repeat("v", size)); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

func valueBytes(page kv.RangeResult) (n int64) {
	for _, k := range page.KVs {
		n += int64(len(k.Value))
	}
	return n
}

func TestPagesHaveOneRevision(t *testing.T) {
	m := filled(t, make([]int, 250))
	keys, pages := 0, 0
	for page, err := range pager.Pages(t.Context(), m, pager.Prefix("")) {
		if err != nil || page.Revision != 251 {
			t.Fatalf("got the revision %d and %v, want 251", page.Revision, err)
		}
		keys, pages = keys+len(page.KVs), pages+1
		if _, err := kv.Put(t.Context(), m, "z", ""); err != nil {
			t.Fatal(err)
		}
	}
	if keys != 250 || pages != 2 {
		t.Errorf("got %d keys in %d pages, want 250 in 2", keys, pages)
	}
}

// Large values follow small ones, so the estimate from the first page is wrong.
func TestPagesAreLimited(t *testing.T) {
	sizes := slices.Concat(make([]int, 100), slices.Repeat([]int{100 << 10}, 60), []int{pager.MaxBytes + 1})
	m := filled(t, sizes)
	for name, limit := range map[string]func(kv.Range, int64) error{
		"member": func(r kv.Range, size int64) error { return r.Reserve(size) },
		"server": func(r kv.Range, size int64) error {
			if size > pager.MaxBytes && r.Limit > 1 {
				return kv.Errorf(kv.ResourceExhausted, "the result is too large")
			}
			return nil
		},
	} {
		s := pager.ReaderFunc(func(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
			plain := r
			plain.Reserve = nil
			page, err := m.Range(ctx, plain)
			return page, errors.Join(err, limit(r, valueBytes(page)))
		})
		var got []int
		for page, err := range pager.Pages(t.Context(), s, pager.Prefix("k")) {
			if err != nil || valueBytes(page) > pager.MaxBytes && len(page.KVs) > 1 {
				t.Fatalf("%s: got %d keys with %d bytes, and %v", name, len(page.KVs), valueBytes(page), err)
			}
			for _, k := range page.KVs {
				got = append(got, len(k.Value))
			}
		}
		if !slices.Equal(got, sizes) {
			t.Errorf("%s: got values of the sizes %v", name, got)
		}
	}
}

func TestPagesEndAfterError(t *testing.T) {
	for _, want := range []error{kv.ErrNoLeader, kv.ErrOverloaded, kv.Errorf(kv.ResourceExhausted, "one key is too large")} {
		s := pager.ReaderFunc(func(context.Context, kv.Range) (kv.RangeResult, error) { return kv.RangeResult{}, want })
		var got []error
		for _, err := range pager.Pages(t.Context(), s, pager.Prefix("k")) {
			got = append(got, err)
		}
		if !slices.Equal(got, []error{want}) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}
