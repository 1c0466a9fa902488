package client_test

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// revocable is a store that can deny reads of the key b. Like etcd, it keeps its watches running.
type revocable struct {
	kv.Store
	revoked atomic.Bool
}

func (s *revocable) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	// The count passes because a Tracker can request it for another key, which is still permitted.
	if s.revoked.Load() && string(r.Key) == "b" && !r.CountOnly {
		return kv.RangeResult{}, kv.ErrPermissionDenied
	}
	return s.Store.Range(ctx, r)
}

func TestTrackerNoticesRevocationWithEtcd(t *testing.T) {
	for name, track := range map[string]func(keymirror.Source) *keymirror.Tracker{
		"several": keymirror.NewTracker,
		"single": func(s keymirror.Source) *keymirror.Tracker {
			return keymirror.NewSingleTracker(s, keymirror.NewProgress())
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := &revocable{Store: kvtest.NewModel(kv.Limits{})}
			addr, _ := serve(t, s, server.Config{})
			keys := track(open(t, client.Config{Endpoints: []string{serveAsEtcd(t, addr)}}))
			defer keys.Close()
			read := func(snapshot *keymirror.Snapshot) error {
				_, err := snapshot.Key(t.Context(), "b")
				return err
			}
			if err := keys.Read(t.Context(), read); err != nil {
				t.Fatal(err)
			}
			s.revoked.Store(true)
			write(t, s, "b=secret")
			if err := keys.Read(t.Context(), read); !errors.Is(err, kv.ErrPermissionDenied) {
				t.Errorf("got %v, want the denial", err)
			}
		})
	}
}

func TestBindCachedReportsEmptyNewCluster(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		type settings struct{ V string }
		old, other := concordtest.Start(t, 1).Node(0), concordtest.Start(t, 1).Node(0)
		oldAddr, _ := serveCluster(t, old, old, server.Config{})
		otherAddr, _ := serveCluster(t, other, other, server.Config{})
		write(t, old, "app/v=old")
		p := newProxy(t, oldAddr)
		cache := config.Cache{File: filepath.Join(t.TempDir(), "cache"), Logger: slog.New(slog.DiscardHandler)}
		bind := func() *config.Binding[settings] {
			b, err := config.BindCached(t.Context(), open(t, client.Config{Endpoints: []string{p.addr()}}), "app/", settings{}, cache)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(b.Close)
			return b
		}
		running := bind()
		p.setDown(true)
		time.Sleep(15 * time.Second)
		p.setTarget(otherAddr)
		p.setDown(false)
		restarted := bind()
		time.Sleep(30 * time.Second)
		bindings := map[string]*config.Binding[settings]{"running": running, "restarted": restarted}
		for name, b := range bindings {
			isCached := errors.As(b.Err(), new(*config.CachedError))
			if b.Get().V != "old" || !errors.Is(b.Err(), retry.ErrOtherCluster) || isCached != (b == restarted) {
				t.Errorf("%s: got %v and the error %v, want the old value and the error of another cluster", name, b.Get(), b.Err())
			}
		}
		write(t, other, "app/v=new")
		time.Sleep(2 * time.Second)
		for name, b := range bindings {
			if b.Get().V != "new" || b.Err() != nil {
				t.Errorf("%s: got %v and the error %v, want the new value", name, b.Get(), b.Err())
			}
		}
	})
}
