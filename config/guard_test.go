package config_test

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"log"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// replaceable is a store whose cluster can be replaced, as behind the address of a client.
type replaceable struct {
	kv.Store
	node atomic.Pointer[concord.Node]
}

func (s *replaceable) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	return s.node.Load().Range(ctx, r)
}

func (s *replaceable) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) {
		for b, err := range s.node.Load().Watch(ctx, w) {
			if err != nil {
				err = kv.ErrCompacted // as a client reports another cluster
			}
			if !yield(b, err) {
				return
			}
		}
	}
}

// run performs one step of TestSameKeysGiveSameSettings.
func (s *replaceable) run(t *testing.T, step string) {
	node := s.node.Load()
	var err error
	switch action, arg, _ := strings.Cut(step, " "); action {
	case "put":
		putValue(t, node, "app/"+arg, "invalid")
	case "del":
		key := []byte("app/" + arg)
		_, err = node.Txn(t.Context(), kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: key, End: kv.Prefix(key)}}})
	case "expire":
		_, err = node.Put(t.Context(), "app/v", "1", kv.WithTTL(3*time.Second))
	case "compact":
		_, err = node.Compact(t.Context(), node.Status().Revision)
	case "replace":
		next := concordtest.Start(t, 1).Node(0)
		for key := range strings.FieldsSeq(arg) {
			putValue(t, next, key, "")
		}
		err = s.node.Swap(next).Close()
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Each case starts with app/v=1, and ends without keys. The default is 7.
func TestSameKeysGiveSameSettings(t *testing.T) {
	for steps, want := range map[string]int{
		"del v": 7, "expire": 7, "del v, compact": 7, "put v, del v": 7, "put w, del w, del v": 7,
		"put w, del": 1, "replace": 1, "replace a b c d": 1,
	} {
		synctest.Test(t, func(t *testing.T) {
			s := new(replaceable)
			s.node.Store(concordtest.Start(t, 1).Node(0))
			putValue(t, s.node.Load(), "app/v", "1")
			bound := func(b *config.Binding[field[int]], err error) *config.Binding[field[int]] {
				if err != nil {
					t.Fatal(err)
				}
				return b
			}
			defaults, stopped := field[int]{V: 7}, newCache(t)
			copies := map[string]*config.Binding[field[int]]{
				"plain":  bound(config.Bind(t.Context(), s, "app/", defaults)),
				"cached": bound(config.BindCached(t.Context(), s, "app/", defaults, newCache(t))),
			}
			bound(config.BindCached(t.Context(), s, "app/", defaults, stopped)).Close()
			for step := range strings.SplitSeq(steps, ", ") {
				synctest.Wait()
				s.run(t, step)
			}
			time.Sleep(10 * time.Second)
			copies["restarted"] = bound(config.BindCached(t.Context(), s, "app/", defaults, stopped))
			synctest.Wait()
			for name, b := range copies {
				if b.Get().V != want || errors.Is(b.Err(), kv.ErrKeyNotFound) != (want == 1) {
					t.Errorf("%s: the %s copy has %v, %v; want %d", steps, name, b.Get(), b.Err(), want)
				}
				b.Close()
			}
		})
	}
}

func TestWarnings(t *testing.T) {
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	synctest.Test(t, func(t *testing.T) {
		s := concordtest.Start(t, 1).Node(0)
		putValue(t, s, "app/V", "1")
		b, err := config.Bind(t.Context(), s, "app/", field[int]{})
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		putValue(t, s, "app/v", "1O0")
		synctest.Wait()
	})
	for _, want := range []string{"uses its defaults prefix=app/ unmatched_keys=1", "keeps its last valid settings"} {
		if strings.Count(logged.String(), want) != 1 {
			t.Errorf("got the log %q, want %q once", &logged, want)
		}
	}
}

// slowPast is a store that needs a minute to read a past revision.
type slowPast struct{ kv.Store }

func (s slowPast) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if r.Revision != 0 && !retry.Sleep(ctx, time.Minute) {
		return kv.RangeResult{}, ctx.Err()
	}
	return s.Store.Range(ctx, r)
}

func TestUndecidedStartIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, cache := slowPast{concordtest.Start(t, 1).Node(0)}, newCache(t)
		putValue(t, s, "app/v", "1")
		first, err := config.BindCached(t.Context(), s, "app/", field[int]{}, cache)
		if err != nil {
			t.Fatal(err)
		}
		first.Close()
		if _, err := kv.Delete(t.Context(), s, "app/v"); err != nil {
			t.Fatal(err)
		}
		b, err := config.BindCached(t.Context(), s, "app/", field[int]{}, cache)
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		atStart := b.Get().V
		time.Sleep(2 * time.Minute)
		if atStart != 1 || b.Get().V != 0 || b.Err() != nil {
			t.Errorf("got %d, and then %v, %v; want 1, and then the default", atStart, b.Get(), b.Err())
		}
	})
}
