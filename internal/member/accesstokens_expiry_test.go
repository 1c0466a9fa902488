package member_test

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

// TestAccessTokenExpiry checks that an idle member writes at most about one log entry per hour for
// the expiry of access tokens, and that a watch ends when its token expires.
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

func TestDowntimeDoesNotExtendTokens(t *testing.T) { synctest.Test(t, testDowntimeDoesNotExtendTokens) }

func testDowntimeDoesNotExtendTokens(t *testing.T) {
	c, ctx, secret := concordtest.Start(t, 1, concord.EnableHistory(), concord.Timing(time.Second, 10*time.Second)), t.Context(), kv.NewSecretToken()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	id, _ := kv.ParseSecretToken(secret)
	must(c.Node(0).Bootstrap(ctx, kv.TokenID{1}))
	_, _, err := c.Node(0).CreateToken(ctx, kv.NewAccessToken{ID: id, Name: "a", Roles: []string{kv.RootName}, TTL: time.Hour})
	must(nil, err)
	for range 2 { // the second start reads the deadline from a snapshot
		must(nil, c.Node(0).Backup(ctx, io.Discard))
		c.Kill(0)
		time.Sleep(28 * time.Minute)
		c.Restart(0)
		c.WaitReady()
	}
	n := c.Node(0)
	if tokens, h, err := n.AccessTokens(ctx); err != nil || tokens[0].Expires.Sub(h.Time) > 4*time.Minute {
		t.Errorf("got %+v and %v at %d, want at most four more minutes", tokens, err, h.Time)
	}
	caller, err := n.TokenCaller(ctx, id)
	must(nil, err)
	errs := map[string]error{}
	for batch, err := range n.Watch(concord.WithToken(ctx, secret), kv.WatchRequest{Key: []byte("k")}) {
		errs["watch"] = err
		if err != nil || len(batch.Events) > 0 {
			break
		}
		time.Sleep(5 * time.Minute)
		must(n.Put(ctx, "k", "v"))
	}
	_, errs["get"] = n.Get(concord.WithToken(ctx, secret), "k", kv.Eventual)
	_, errs["put on an open stream"] = n.Put(kv.WithCaller(ctx, caller), "k", "w")
	for name, err := range errs {
		if !errors.Is(err, kv.ErrInvalidAuthToken) {
			t.Errorf("%s: got %v, want %v", name, err, kv.ErrInvalidAuthToken)
		}
	}
}
