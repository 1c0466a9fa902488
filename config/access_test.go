package config_test

import (
	"context"
	"errors"
	"iter"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/internal/config/render"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/logtest"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// accessWorld is a cluster with authentication, and a client of an application.
type accessWorld struct {
	t     *testing.T
	admin *client.Client
	app   client.Config
}

func (w *accessWorld) check(_ any, err error) {
	w.t.Helper()
	must(w.t, err)
}

func (w *accessWorld) createToken() (string, kv.TokenID) {
	secret := kv.NewSecretToken()
	id, err := kv.ParseSecretToken(secret)
	must(w.t, err)
	_, _, err = w.admin.CreateToken(w.t.Context(), kv.NewAccessToken{ID: id, Roles: []string{"root"}})
	must(w.t, err)
	return secret, id
}

// accessKinds give the application access, and return the functions that end and restore it.
var accessKinds = map[string]func(*accessWorld) (end, restore func()){
	"token": func(w *accessWorld) (end, restore func()) {
		first, firstID := w.createToken()
		second, _ := w.createToken()
		var file atomic.Pointer[string]
		file.Store(&first)
		w.app.Token, w.app.LoadToken = first, func() string { return *file.Load() }
		return func() { w.check(w.admin.RevokeAccessToken(w.t.Context(), firstID)) }, func() { file.Store(&second) }
	},
	"permission": func(w *accessWorld) (end, restore func()) {
		w.app.User, w.app.Password = "app", "a long password"
		w.check(w.admin.AddUser(w.t.Context(), kv.NewUser{Name: w.app.User, Password: w.app.Password}))
		restore = func() { w.check(w.admin.GrantRole(w.t.Context(), "app", "root")) }
		restore()
		return func() { w.check(w.admin.RevokeRole(w.t.Context(), "app", "root")) }, restore
	},
}

func TestBindingResumesWhenAccessReturns(t *testing.T) {
	for kind, grant := range accessKinds {
		virtual.Subtest(t, kind, func(t *testing.T) {
			ctx := t.Context()
			_, m := serveMetered(t)
			endpoints := []string{m.Addr().String()}
			w := &accessWorld{t: t, admin: connect(t, client.Config{Endpoints: endpoints}), app: client.Config{Endpoints: endpoints}}
			root, _ := w.createToken()
			w.admin = connect(t, client.Config{Endpoints: endpoints, Token: root})
			end, restore := grant(w)
			w.check(w.admin.EnableAuth(ctx))
			putValue(t, w.admin, "app/v", "1")

			c, cache := connect(t, w.app), newCache(t)
			plain, err := config.Bind(ctx, c, "app/", field[int]{})
			must(t, err)
			defer plain.Close()
			cached, err := config.BindCached(ctx, c, "app/", field[int]{}, cache)
			must(t, err)
			defer cached.Close()
			expect := func(want int, denied bool) {
				t.Helper()
				for name, b := range map[string]*config.Binding[field[int]]{"Bind": plain, "BindCached": cached} {
					if b.Get().V != want || (b.Err() != nil) != denied {
						t.Errorf("%s has %v (%v); want %d, denied: %t", name, b.Get(), b.Err(), want, denied)
					}
				}
				file, err := os.ReadFile(cache.File)
				must(t, err)
				if erased := strings.Contains(string(file), `"Erased":true`); erased != denied {
					t.Errorf("the cache is erased: %t, want %t", erased, denied)
				}
			}

			end()
			putValue(t, w.admin, "app/v", "2")
			time.Sleep(2 * time.Second)
			expect(1, true)
			restore()
			time.Sleep(11 * time.Second)
			expect(2, false)
			putValue(t, w.admin, "app/v", "3")
			time.Sleep(time.Second)
			expect(3, false)
		})
	}
}

// deniable is a store that can deny reads, and watches at their next batch.
type deniable struct {
	kv.Store
	denied  atomic.Bool
	denials atomic.Int64
}

func (s *deniable) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if s.denied.Load() {
		s.denials.Add(1)
		return kv.RangeResult{}, kv.ErrPermissionDenied
	}
	return s.Store.Range(ctx, r)
}

func (s *deniable) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) {
		for b, err := range s.Store.Watch(ctx, w) {
			if s.denied.Load() {
				b, err = kv.WatchBatch{}, kv.ErrPermissionDenied
			}
			if !yield(b, err) || err != nil {
				return
			}
		}
	}
}

func TestLastingDenialHasLimitedCost(t *testing.T) {
	defer log.SetOutput(log.Writer())
	for _, cached := range []bool{false, true} {
		var logged logtest.Buffer
		log.SetOutput(&logged)
		synctest.Test(t, func(t *testing.T) {
			s := &deniable{Store: kvtest.NewModel(kv.Limits{})}
			putValue(t, s, "app/v", "1")
			bind := func() (*config.Binding[field[int]], error) {
				if cached {
					return config.BindCached(t.Context(), s, "app/", field[int]{}, newCache(t))
				}
				return config.Bind(t.Context(), s, "app/", field[int]{})
			}
			b, err := bind()
			must(t, err)
			defer b.Close()

			const lasts = 25 * time.Minute
			s.denied.Store(true)
			if _, err := bind(); !errors.Is(err, kv.ErrPermissionDenied) {
				t.Errorf("the start has returned %v, want the denial", err)
			}
			time.Sleep(lasts)
			if got, most := s.denials.Load(), int64(lasts/time.Second); got > most {
				t.Errorf("got %d denied reads, want at most %d", got, most)
			}
			s.denied.Store(false)
			time.Sleep(11 * time.Second)
			if b.Err() != nil {
				t.Errorf("got %v after the access has returned without a change", b.Err())
			}
		})
		for line, want := range map[string]int{"cannot read the settings": 3, "can read the settings again": 1, "\n": 4} {
			if got := strings.Count(logged.String(), line); got != want {
				t.Errorf("cached: %t: the log has %q %d times, want %d:\n%s", cached, line, got, want, &logged)
			}
		}
	}
}

// scoped is a store that permits only reads below app/.
type scoped struct{ kv.Store }

func (s scoped) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if !strings.HasPrefix(string(r.Key), "app/") {
		return kv.RangeResult{}, kv.ErrPermissionDenied
	}
	return s.Store.Range(ctx, r)
}

func TestTemplatePauseGrowsOnlyAfterDenial(t *testing.T) {
	for text, grows := range map[string]bool{
		`{{ key "/app/x" }}`:                   false,
		`{{ key "/app/v" }}{{ key "app/x" }}`:  false,
		`{{ key "/other/x" }}`:                 true,
		`{{ key "app/v" }}{{ key "other/x" }}`: true,
	} {
		synctest.Test(t, func(t *testing.T) {
			s := scoped{kvtest.NewModel(kv.Limits{})}
			putValue(t, s, "app/v", "1")
			template, err := render.Parse("test", []byte(text), render.Delimiters{})
			must(t, err)
			keys := keymirror.NewTracker(s)
			defer keys.Close()
			var pause time.Duration
			for range 6 {
				err := keys.Read(t.Context(), func(snapshot *keymirror.Snapshot) error {
					_, err := template.Render(t.Context(), snapshot)
					return err
				})
				if err == nil {
					t.Fatalf("%s was rendered, want an error", text)
				}
				began := time.Now()
				<-keys.Changed()
				pause = time.Since(began)
			}
			if (pause > time.Second) != grows {
				t.Errorf("%s: the last pause is %v; want more than 1s: %t", text, pause, grows)
			}
		})
	}
}
