package config_test

import (
	"errors"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/kv"
)

// eachBinding runs a test with a binding of app/v=1 on the last of three members, with and without
// a cache.
func eachBinding(t *testing.T, test func(*testing.T, *concordtest.Cluster, *config.Binding[field[int]])) {
	for name, cached := range map[string]bool{"Bind": false, "BindCached": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := concordtest.Start(t, 3)
				putValue(t, c.Node(0), "app/v", "1")
				var b *config.Binding[field[int]]
				var err error
				if cached {
					b, err = config.BindCached(t.Context(), c.Node(2), "app/", field[int]{}, config.Cache{File: filepath.Join(t.TempDir(), "cache")})
				} else {
					b, err = config.Bind(t.Context(), c.Node(2), "app/", field[int]{})
				}
				if err != nil {
					t.Fatal(err)
				}
				defer b.Close()
				test(t, c, b)
			})
		})
	}
}

func TestErrReportsAnOutage(t *testing.T) {
	eachBinding(t, func(t *testing.T, c *concordtest.Cluster, b *config.Binding[field[int]]) {
		for _, want := range []int{1, 2} {
			c.Partition([]int{0, 1}, []int{2})
			time.Sleep(11 * time.Second)
			if want == 2 {
				putValue(t, c.Node(0), "app/v", "2")
			}
			if b.Get().V != 1 || b.Err() == nil {
				t.Errorf("during the outage: got %v, %v; want 1 and an error", b.Get(), b.Err())
			}
			c.Heal()
			time.Sleep(15 * time.Second)
			if b.Get().V != want || b.Err() != nil {
				t.Errorf("after the outage: got %v, %v; want %d", b.Get(), b.Err(), want)
			}
		}
	})
}

func TestBindingEndsWithItsMember(t *testing.T) {
	eachBinding(t, func(t *testing.T, c *concordtest.Cluster, b *config.Binding[field[int]]) {
		if err := errors.Join(b.Report("web"), c.Node(2).Close()); err != nil {
			t.Fatal(err)
		}
		closed := time.Now()
		for range b.Changes(t.Context()) {
		}
		if !errors.Is(b.Err(), kv.ErrClosed) || time.Since(closed) > 0 {
			t.Errorf("got %v after %v, want %v at once", b.Err(), time.Since(closed), kv.ErrClosed)
		}
	})
}

func TestSingleKeyReturnsToDefaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := concordtest.Start(t, 1).Node(0)
		putValue(t, s, "app", "1")
		bind := func(file string) *config.Binding[int] {
			b, err := config.BindJSONCached(t.Context(), s, "app", 7, config.Cache{File: file})
			if err != nil {
				t.Fatal(err)
			}
			return b
		}
		plain, err := config.BindJSON(t.Context(), s, "app", 7)
		if err != nil {
			t.Fatal(err)
		}
		dir := t.TempDir()
		cached := bind(filepath.Join(dir, "running"))
		bind(filepath.Join(dir, "stopped")).Close()
		if _, err := kv.Delete(t.Context(), s, "app"); err != nil {
			t.Fatal(err)
		}
		restarted := bind(filepath.Join(dir, "stopped"))
		time.Sleep(time.Second)
		for name, b := range map[string]*config.Binding[int]{"plain": plain, "cached": cached, "restarted": restarted} {
			if b.Get() != 7 || b.Err() != nil {
				t.Errorf("%s: got %v, %v; want the default 7", name, b.Get(), b.Err())
			}
			b.Close()
		}
	})
}

func TestJobIsNoChange(t *testing.T) {
	eachBinding(t, func(t *testing.T, c *concordtest.Cluster, b *config.Binding[field[int]]) {
		time.Sleep(time.Second)
		before := b.Revision()
		putValue(t, c.Node(0), "app/mails/jobs/0000018f0a1b2c3d-42-0", "ann")
		time.Sleep(time.Second)
		if b.Revision() != before {
			t.Errorf("the revision has changed from %d to %d", before, b.Revision())
		}
	})
}
