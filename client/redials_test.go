package client

import (
	"context"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/virtual"
)

func TestEndpointsTakeTurnsHoweverLateTheyAsk(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		r := newRedials(time.Second)
		endpoints := []*endpoint{{address: "a"}, {address: "b"}, {address: "c"}}
		r.recordLateHandshake(time.Now())
		var turns string
		for range 4 {
			time.Sleep(10 * time.Second)
			r.recordLateHandshake(time.Now())
			time.Sleep(25 * time.Second)
			for _, e := range endpoints {
				if r.permit(e, false, func() bool { return true }) {
					turns += e.address
				}
			}
		}
		if turns != "abca" {
			t.Errorf("got the turns %q, want abca", turns)
		}
	})
}

func TestOnlyLoginsOfHTTPUseTokensOfRenewals(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		c, err := New(Config{Endpoints: []string{virtual.Listen(t).Addr().String()}})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		c.lastRenewal.Store(&renewal{ctx: t.Context()})
		e := c.endpoints()[0]
		redials := func(ctx context.Context) (n int) {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			for ; ; n++ {
				e.dialTimedOut.Store(new(time.Now()))
				conn, err := e.dialHTTP(ctx, &c.cfg, false)
				if err != nil {
					return n
				}
				_ = conn.Close()
			}
		}
		if n := redials(t.Context()); n != budgetTokens-renewalTokens {
			t.Errorf("requests have taken %d tokens", n)
		}
		if n := redials(context.WithValue(t.Context(), anonymousKey{}, true)); n != renewalTokens {
			t.Errorf("logins have taken %d further tokens", n)
		}
	})
}
