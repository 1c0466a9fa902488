package config_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/config"
	"github.com/concord-kv/concord/kv"
)

// A key that is updated all the time expires on time, at the leader and at a follower.
func TestUpdateKeepsExpiry(t *testing.T) {
	const ttl, work = 2 * time.Second, 100 * time.Millisecond
	// Below level 5, a follower knows only the time of its last entry, which can be one second old.
	for level, tolerance := range map[uint32]time.Duration{4: time.Second, 5: 0} {
		synctest.Test(t, func(t *testing.T) {
			c := concordtest.Start(t, 3, concord.InitialLevel(level))
			for i := range 3 {
				ctx, s := t.Context(), c.Node(i)
				created, err := s.Put(ctx, "busy", "1", kv.WithTTL(ttl))
				if err != nil {
					t.Fatal(err)
				}
				want := created.Time.Add(ttl)
				for start, expired := time.Now(), false; !expired; {
					if k, _ := s.Get(ctx, "busy", kv.Strong); k.Expires != 0 && k.Expires.Sub(want).Abs() > tolerance {
						t.Fatalf("level %d: the expiry has moved by %v", level, k.Expires.Sub(want))
					}
					if lived := time.Since(start); lived > ttl+time.Second+tolerance {
						t.Fatalf("level %d: a key with a TTL of %v still exists after %v", level, ttl, lived)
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
}
