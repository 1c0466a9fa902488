package concord_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

// TestAccessTokenExpiry checks that an idle member writes at most about one log entry per hour for the expiry of access
// tokens, and that a watch ends when its token expires.
func TestAccessTokenExpiry(t *testing.T) { synctest.Test(t, testAccessTokenExpiry) }

func testAccessTokenExpiry(t *testing.T) {
	// Long intervals keep the test fast, because it simulates many hours.
	c := concordtest.Start(t, 1, concord.Timing(time.Second, 10*time.Second))
	n := c.Node(c.Leader())
	create := func(token kv.NewAccessToken) string {
		t.Helper()
		secret := kv.NewSecretToken()
		var err error
		if token.ID, err = kv.ParseSecretToken(secret); err != nil {
			t.Fatal(err)
		}
		if _, _, err := n.CreateToken(t.Context(), token); err != nil {
			t.Fatal(err)
		}
		return secret
	}
	create(kv.NewAccessToken{Roles: []string{kv.RootName}})
	if _, err := n.EnableAuth(t.Context()); err != nil {
		t.Fatal(err)
	}
	entries := func(period time.Duration) int {
		synctest.Wait() // a caller gets its response before the entry is counted as applied
		before := n.Status().Applied
		time.Sleep(period)
		return int(n.Status().Applied - before)
	}
	idle := entries(3 * time.Hour)
	create(kv.NewAccessToken{TTL: 365 * 24 * time.Hour})
	if got := entries(3*time.Hour+time.Minute) - idle; got < 2 || got > 4 {
		t.Errorf("%d additional log entries in three hours with an access token, want 2 to 4", got)
	}

	const ttl = 90 * time.Minute
	start := time.Now()
	secret := create(kv.NewAccessToken{TTL: ttl, Permissions: []kv.Permission{{Key: []byte("k")}}})
	for _, err := range n.Watch(concord.WithToken(t.Context(), secret), kv.WatchRequest{Key: []byte("k")}) {
		if err == nil {
			continue
		}
		if kv.CodeOf(err) != kv.Unauthenticated {
			t.Errorf("the watch ended with %v, want code %v", err, kv.Unauthenticated)
		}
		if took := time.Since(start); took < ttl || took > ttl+time.Second {
			t.Errorf("the watch ended after %v, want %v", took, ttl)
		}
	}
}
