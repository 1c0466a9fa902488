package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// start makes the first copy of an import.
func start(t *testing.T, from, to kv.Store, p Plan, raise bool) *Copier {
	t.Helper()
	p.From, p.To = must(FromStore(t.Context(), from)), to
	c := New(p)
	if raise {
		must(c.RaiseRevision(t.Context(), func(kv.Revision) {}))
	}
	if err := c.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	return c
}

func catchUp(t *testing.T, c *Copier) {
	t.Helper()
	if err := c.CatchUp(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func allKeys(t *testing.T, s kv.Store) kv.RangeResult {
	return must(s.Range(t.Context(), kv.Range{Key: []byte{0}, End: []byte{0}}))
}

func TestFinishNamesDifferences(t *testing.T) {
	ctx := t.Context()
	for want, damage := range map[string]func(to kv.Store){
		`"a" is missing`:        func(to kv.Store) { must(kv.Delete(ctx, to, "a")) },
		`"a" has another value`: func(to kv.Store) { put(t, to, "a=2") },
		`"a" has another lease`: func(to kv.Store) { put(t, to, "a=1", kv.WithLease(7)) },
		`"a" has another TTL`:   func(to kv.Store) { put(t, to, "a=1", kv.WithTTL(time.Hour)) },
		"8 is missing":          func(to kv.Store) { must(to.Revoke(ctx, 8)) },
		"8 has the TTL 1m0s": func(to kv.Store) {
			must(to.Revoke(ctx, 8))
			must(to.Grant(ctx, kv.Grant{ID: 8, TTL: time.Minute}))
		},
		`"waiter" was created out of order`: func(to kv.Store) {
			must(kv.Delete(ctx, to, "holder"))
			put(t, to, "holder", kv.WithLease(7))
		},
	} {
		from, to := model(), model()
		grant(t, from, 7)
		grant(t, from, 8)
		put(t, from, "a=1")
		put(t, from, "holder", kv.WithLease(7))
		put(t, from, "waiter", kv.WithLease(7))
		c := start(t, from, to, Plan{}, false)
		damage(to)
		if _, err := c.Finish(ctx); !errors.As(err, new(*DifferenceError)) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestCatchUpKeepsWritesToTarget(t *testing.T) {
	from, to := model(), model()
	put(t, from, "a=1")
	put(t, from, "b=1")
	c := start(t, from, to, Plan{Delete: true}, false)
	put(t, to, "a=2")
	put(t, to, "own=1")
	must(kv.Delete(t.Context(), from, "b"))
	catchUp(t, c)
	_, err := c.Finish(t.Context())
	if got := fmt.Sprint(readKeys(t, to, "")); got != "map[a:2 0 own:1 0]" || err == nil {
		t.Errorf("got %s and the error %v, want both writes and a difference", got, err)
	}
}

// changeRandomly writes and deletes keys, and grants and revokes leases.
func changeRandomly(t *testing.T, s kv.Store, rng *rand.Rand) {
	for range 30 {
		key, lease := fmt.Sprint("k", rng.IntN(15)), kv.LeaseID(rng.IntN(5))
		switch n := rng.IntN(10); {
		case n == 0:
			_, _ = s.Revoke(t.Context(), lease) // it may not exist
		case n == 1:
			must(kv.Delete(t.Context(), s, key))
		case lease == 0:
			put(t, s, fmt.Sprint(key, "=", n))
		default:
			_, _ = s.Grant(t.Context(), kv.Grant{ID: lease, TTL: time.Hour}) // it may exist
			put(t, s, fmt.Sprint(key, "=", n), kv.WithLease(lease))
		}
	}
}

// leasedByAge returns the keys with a lease, grouped and ordered by their create revision.
func leasedByAge(t *testing.T, s kv.Store) (groups []string) {
	created := map[kv.Revision]string{}
	for _, k := range allKeys(t, s).KVs {
		if k.Lease != 0 {
			created[k.CreateRevision] += string(k.Key)
		}
	}
	for _, rev := range slices.Sorted(maps.Keys(created)) {
		groups = append(groups, created[rev])
	}
	return groups
}

// follow copies the changes that the source has now.
func follow(t *testing.T, c *Copier, from kv.Store) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	last := allKeys(t, from).Revision
	err := c.Follow(ctx, func() {
		if c.Summary().Revision >= last {
			cancel()
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestImportWithBacklogIsExact(t *testing.T) {
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 1))
		from, to := model(), model()
		for round := range 2 {
			changeRandomly(t, from, rng)
			c := start(t, from, to, Plan{Delete: true}, false)
			changeRandomly(t, from, rng)
			follow(t, c, from)
			if seed%2 == 0 {
				changeRandomly(t, from, rng)
			}
			catchUp(t, c)
			res, err := c.Finish(t.Context())
			describe := func(s kv.Store) string { return fmt.Sprint(readKeys(t, s, ""), leasedByAge(t, s)) }
			if got, want := describe(to), describe(from); err != nil || len(res.Extra) > 0 || got != want {
				t.Fatalf("seed %d, round %d: %+v, %v\ngot  %s\nwant %s", seed, round, res, err, got, want)
			}
		}
	}
}

func TestCatchUpRevokesEndedLeases(t *testing.T) {
	from, to := model(), model()
	grant(t, from, 7)
	put(t, from, "lock", kv.WithLease(7))
	c := start(t, from, to, Plan{}, false)
	must(from.Revoke(t.Context(), 7))
	grant(t, from, 8)
	catchUp(t, c)
	if got := must(to.Leases(t.Context())).IDs; !slices.Equal(got, []kv.LeaseID{8}) {
		t.Errorf("got the leases %v, want only 8", got)
	}
}

func TestKeysKeepTheirTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to := model(), model()
		put(t, from, "copied", kv.WithTTL(time.Hour))
		from.Advance(59 * time.Minute)
		c := start(t, from, to, Plan{}, false)
		put(t, from, "followed", kv.WithTTL(time.Minute))
		follow(t, c, from)
		catchUp(t, c)
		must(c.Finish(t.Context()))
		for _, want := range []int{2, 0} {
			to.Advance(59 * time.Second)
			if got := readKeys(t, to, ""); len(got) != want {
				t.Errorf("got %v, want %d keys", got, want)
			}
		}
	})
}
