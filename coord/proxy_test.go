package coord

import (
	"context"
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

func newProxy(t *testing.T, s kv.Store, places *PlaceCache) Proxy {
	t.Helper()
	lease, err := s.Grant(t.Context(), kv.Grant{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	return Proxy{Store: s, Lease: lease.ID, Wait: time.Millisecond, Places: places}
}

// listHolders returns the holders of the lock "l" according to a read of its whole queue.
func listHolders(t *testing.T, s kv.KV) []LockInfo {
	t.Helper()
	all, err := List(t.Context(), s, "l")
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(all, func(l LockInfo) bool { return l.Name != "l" || !l.Held })
}

func sameHolders(a, b []LockInfo) bool { return len(a)+len(b) == 0 || reflect.DeepEqual(a, b) }

// TestShortReadsEqualList checks that the cache and the reads of holders agree with the whole
// queue, while clients of all kinds come and go.
func TestShortReadsEqualList(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		seed := rand.Uint64()
		random := rand.New(rand.NewPCG(seed, 0))
		ctx, s, places := t.Context(), c.Node(0), new(PlaceCache)
		type client struct {
			Proxy
			name string
			kind Option
		}
		kinds := []Option{Slots(1), Slots(2), Slots(4), Shared(), Shared(), Shared()}
		var clients []client
		for range 400 {
			before, err := Proxy{Store: s}.Holders(ctx, "l", kv.Strong)
			if want := listHolders(t, s); err != nil || !sameHolders(before.Clients, want) {
				t.Fatalf("seed %d: got the holders %+v and %v, want %+v", seed, before.Clients, err, want)
			}
			if n := random.IntN(12); n < len(clients) {
				_, err = s.Revoke(ctx, clients[n].Lease)
				clients = slices.Delete(clients, n, n+1)
			} else {
				one := client{newProxy(t, s, places), []string{"l", "l", "l", "l", "l/nested"}[random.IntN(5)], kinds[random.IntN(len(kinds))]}
				clients = append(clients, one)
				_, err = one.Acquire(ctx, one.name, one.kind)
			}
			if err != nil && !errors.Is(err, ErrHeld) {
				t.Fatal(err)
			}
			holders := listHolders(t, s)
			if !sameHolders(before.Clients, holders) {
				limited, cancel := context.WithTimeout(ctx, time.Second)
				err := Proxy{Store: s}.WaitHolders(limited, before)
				cancel()
				if err != nil {
					t.Fatalf("seed %d: the wait has missed the change from %+v to %+v: %v", seed, before.Clients, holders, err)
				}
			}
			for _, one := range clients {
				if one.name != "l" || random.IntN(3) == 0 { // some entries of the cache become outdated
					continue
				}
				var want error = ErrHeld
				if slices.ContainsFunc(holders, func(l LockInfo) bool { return l.Lease == one.Lease }) {
					want = nil
				}
				if random.IntN(2) == 0 {
					_, err = one.Check(ctx, "l")
				} else {
					_, err = one.Acquire(ctx, "l", one.kind)
				}
				if !errors.Is(err, want) {
					t.Fatalf("seed %d: lease %v got %v, want %v; the holders are %+v", seed, one.Lease, err, want, holders)
				}
			}
		}
	})
}

func TestHoldersBehindLargeKeys(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		for _, key := range []string{"l/a", "l/b"} {
			if _, err := kv.Put(t.Context(), s, key, strings.Repeat("x", 600<<10)); err != nil {
				t.Fatal(err)
			}
		}
		p := newProxy(t, s, nil)
		if _, err := p.Acquire(t.Context(), "l"); err != nil {
			t.Fatal(err)
		}
		if h, err := p.Holders(t.Context(), "l", kv.Strong); err != nil || len(h.Clients) != 1 || h.Clients[0].Lease != p.Lease {
			t.Errorf("got %+v and %v, want the lease %v", h, err, p.Lease)
		}
	})
}

// withoutQueueReads rejects sorted reads, which visit all keys of a lock.
type withoutQueueReads struct{ kv.Store }

func (s withoutQueueReads) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if r.Sort.By != kv.SortByKey {
		return kv.RangeResult{}, errors.New("the client has read the queue")
	}
	return s.Store.Range(ctx, r)
}

func TestRepeatedWaitReadsNoQueue(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s, places := c.Node(0), new(PlaceCache)
		holder, waiter := newProxy(t, s, places), newProxy(t, s, places)
		_, err := holder.Acquire(t.Context(), "l")
		wantError(t, "holder", err, nil)
		_, err = waiter.Acquire(t.Context(), "l")
		wantError(t, "first wait", err, ErrHeld)
		waiter.Store = withoutQueueReads{s}
		_, err = waiter.Acquire(t.Context(), "l")
		wantError(t, "second wait", err, ErrHeld)
		_, err = s.Revoke(t.Context(), holder.Lease)
		wantError(t, "revoke", err, nil)
		_, err = holder.Check(t.Context(), "l")
		wantError(t, "former holder", err, ErrLost)
	})
}

func TestPlaceCacheKeepsOnlyUsedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c PlaceCache
		used, unused := &place{key: []byte("l/1"), created: 1}, &place{key: []byte("l/2"), created: 2}
		c.put(used, nil)
		c.put(unused, nil)
		for i := range 3 * placeCacheBytes / cachedKeyBytes {
			c.put(&place{key: []byte("l/3"), created: kv.Revision(3 + i)}, nil)
			if _, ok := c.get(used); !ok {
				t.Fatalf("the entry in use is gone after %d others", i)
			}
		}
		if _, ok := c.get(unused); ok || len(c.recent)+len(c.earlier) > 2*placeCacheBytes/cachedKeyBytes {
			t.Errorf("the cache has %d entries, and the unused one: %t", len(c.recent)+len(c.earlier), ok)
		}
	})
}

// beforeTxn is a store that calls a function before each transaction.
type beforeTxn struct {
	kv.Store
	call func()
}

func (s beforeTxn) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	s.call()
	return s.Store.Txn(ctx, t)
}

func TestRepeatedClaimFindsTheJobOfItsCopy(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, first := t.Context(), newProxy(t, c.Node(0), nil)
		if _, err := NewQueue(first.Store, "q").Add(ctx, []byte("only")); err != nil {
			t.Fatal(err)
		}
		repeated := first
		repeated.Store = beforeTxn{Store: first.Store, call: func() { // its search begins with a transaction
			if j, err := first.Claim(ctx, "q"); j == nil {
				t.Errorf("the first copy has no job: %v", err)
			}
		}}
		if j, err := repeated.Claim(ctx, "q"); j == nil || string(j.Data) != "only" {
			t.Errorf("got %v and %v, want the job that the lease holds", j, err)
		}
	})
}
