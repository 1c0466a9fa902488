package config_test

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/kv"
)

// faultyReads is a store whose reads can be denied, or wait for a minute and fail.
type faultyReads struct {
	deniable
	silent atomic.Bool
}

func (s *faultyReads) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if s.silent.Load() {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		<-ctx.Done()
		return kv.RangeResult{}, ctx.Err()
	}
	return s.deniable.Range(ctx, r)
}

func newCache(t *testing.T) config.Cache {
	return config.Cache{File: filepath.Join(t.TempDir(), "cache"), Logger: slog.New(slog.DiscardHandler)}
}

func TestBindCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 1)
		s, cache := &faultyReads{deniable: deniable{Store: c.Node(c.Leader())}}, newCache(t)
		put := func(value string) {
			if _, err := kv.Put(t.Context(), s, "app/timeout", value); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		var b *config.Binding[settings]
		expect := func(want time.Duration, cached bool) {
			t.Helper()
			if b.Get().Timeout != want || errors.As(b.Err(), new(*config.CachedError)) != cached {
				t.Fatalf("value %v with error %v; want %v, cached: %t", b.Get().Timeout, b.Err(), want, cached)
			}
		}
		restart := func() {
			t.Helper()
			if b != nil {
				b.Close()
			}
			var err error
			started := time.Now()
			if b, err = config.BindCached(t.Context(), s, "app/", settings{}, cache); err != nil || time.Since(started) > 5*time.Second {
				t.Fatalf("start: %v after %v, want success within 5s", err, time.Since(started))
			}
		}
		restart()
		put("2s")
		put("-1s")
		expect(2*time.Second, false)
		restart()
		expect(2*time.Second, true)
		put("3s")
		expect(3*time.Second, false)

		if _, err := kv.Delete(t.Context(), s, "app/timeout"); err != nil {
			t.Fatal(err)
		}
		restart()
		expect(0, false)
		s.silent.Store(true)
		restart()
		expect(0, true)
		s.silent.Store(false)
		time.Sleep(2 * time.Second)
		put("3s")
		expect(3*time.Second, false)

		s.silent.Store(true)
		restart()
		expect(3*time.Second, true)
		s.silent.Store(false)
		time.Sleep(2 * time.Second)
		expect(3*time.Second, false)

		s.denied.Store(true)
		put("4s")
		if !errors.Is(b.Err(), kv.ErrPermissionDenied) {
			t.Errorf("error %v, want a denial", b.Err())
		}
		s.silent.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := config.BindCached(ctx, s, "app/", settings{}, cache); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("start in an outage after a denial: %v, want the end of the context", err)
		}
	})
}

func TestCacheOfOtherEmbeddedCluster(t *testing.T) {
	cache, other := newCache(t), openNode(t)
	b, err := config.BindCached(t.Context(), openNode(t), "app/", settings{}, cache)
	if err != nil {
		t.Fatal(err)
	}
	b.Close()
	if _, err := kv.Put(t.Context(), other, "app/timeout", "-1s"); err != nil {
		t.Fatal(err)
	}
	if _, err := config.BindCached(t.Context(), other, "app/", settings{}, cache); err == nil {
		t.Error("the cache of another cluster was used, want the error of Validate")
	}
}

func TestBindJSONCachedWithoutMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, cache := concordtest.Start(t, 3), newCache(t)
		c.Leader()
		if _, err := kv.Put(t.Context(), c.Node(0), "db", `{"port": 5432}`); err != nil {
			t.Fatal(err)
		}
		expect := func(cached bool) {
			b, err := config.BindJSONCached(t.Context(), c.Node(0), "db", database{}, cache)
			if err != nil {
				t.Fatal(err)
			}
			defer b.Close()
			if b.Get().Port != 5432 || (b.Err() != nil) != cached {
				t.Errorf("value %v with error %v; want the port 5432, cached: %t", b.Get(), b.Err(), cached)
			}
		}
		expect(false)
		c.Kill(1)
		c.Kill(2)
		expect(true)
	})
}
