package config_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/kv"
)

// A key that is updated all the time expires on time, at the leader and at a follower.
func TestUpdateKeepsExpiry(t *testing.T) {
	const ttl, work = 2 * time.Second, 100 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c := concordtest.Start(t, 3)
		for i := range 3 {
			ctx, s := t.Context(), c.Node(i)
			created, err := s.Put(ctx, "busy", "1", kv.WithTTL(ttl))
			if err != nil {
				t.Fatal(err)
			}
			want := created.Time.Add(ttl)
			for start, expired := time.Now(), false; !expired; {
				if k, _ := s.Get(ctx, "busy", kv.Strong); k.Expires != 0 && k.Expires != want {
					t.Fatalf("the expiry has moved by %v", k.Expires.Sub(want))
				}
				if lived := time.Since(start); lived > ttl+time.Second {
					t.Fatalf("a key with a TTL of %v still exists after %v", ttl, lived)
				}
				_, err := config.Update(ctx, s, "busy", func(n *int) error {
					time.Sleep(work)
					expired = *n == 0
					*n++
					return nil
				})
				if err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}
