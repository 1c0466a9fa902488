package member

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

const rootLatency = 10 * time.Millisecond

// withTwoRoots runs three members, of which member 0 leads. The only usable root credentials are
// the user ann and the token with the given ID. ctx has a third one, which expires.
func withTwoRoots(t *testing.T, test func(t *testing.T, ctx context.Context, c *testCluster, id kv.TokenID)) {
	virtualTime(t, func(t *testing.T) {
		c := newTestClusterOn(t, newVirtualNetwork(rootLatency), 3)
		c.openAll()
		c.lead(0)
		ctx, n, must := t.Context(), c.nodes[0], succeeds[kv.Header](t)
		must(n.AddRole(ctx, kv.RootName))
		for _, u := range []kv.NewUser{{Name: kv.RootName, NoPassword: true}, {Name: "ann", Password: "sesame"}} {
			must(n.AddUser(ctx, u))
			must(n.GrantRole(ctx, u.Name, kv.RootName))
		}
		permanent, temporary := kv.TokenID{1, 31: 1}, kv.TokenID{2, 31: 2}
		for id, ttl := range map[kv.TokenID]time.Duration{permanent: 0, temporary: time.Hour} {
			_, _, err := n.CreateToken(ctx, kv.NewAccessToken{ID: id, Roles: []string{kv.RootName}, TTL: ttl})
			checkErr(t, "create a token", err, nil)
		}
		must(n.EnableAuth(ctx))
		test(t, kv.WithCaller(ctx, succeeds[kv.Caller](t)(n.TokenCaller(ctx, temporary))), c, permanent)
		time.Sleep(time.Second)
		if left := n.machine.AuthTables().UsableRoots(new(auth.Subject)); left != 1 {
			t.Errorf("%d usable root credentials remain, want 1", left)
		}
	})
}

func TestLastRootSurvivesChangesOnTwoMembers(t *testing.T) {
	withTwoRoots(t, func(t *testing.T, ctx context.Context, c *testCluster, id kv.TokenID) {
		revoked := make(chan error)
		go func() {
			_, err := c.nodes[1].RevokeAccessToken(ctx, id)
			revoked <- err
		}()
		_, err := c.nodes[2].DeleteUser(ctx, "ann")
		checkErr(t, "both changes", errors.Join(err, <-revoked), kv.ErrLastRoot)
	})
}

func TestLastRootCheckWorksThroughAFollower(t *testing.T) {
	withTwoRoots(t, func(t *testing.T, ctx context.Context, c *testCluster, id kv.TokenID) {
		token, _, err := c.nodes[1].ChangeToken(ctx, id, kv.TokenChange{Suspended: new(true)})
		checkErr(t, "suspend the token", err, nil)
		if limits, _ := c.nodes[1].machine.AuthTables().TokenLimits(token.ID.Mark()); !limits.Suspended {
			t.Error("the member has responded before it has applied the suspension")
		}
		_, err = c.nodes[2].SetPassword(ctx, "ann", "")
		checkErr(t, "disable the password", err, kv.ErrLastRoot)
	})
}

func TestLastRootSurvivesAnAbandonedChange(t *testing.T) {
	for patience := rootLatency; patience < 8*rootLatency; patience += 2 * rootLatency {
		t.Run(patience.String(), func(t *testing.T) {
			withTwoRoots(t, func(t *testing.T, ctx context.Context, c *testCluster, id kv.TokenID) {
				short, cancel := context.WithTimeout(ctx, patience)
				defer cancel()
				// Either change may succeed.
				go func() { _, _ = c.nodes[0].DeleteUser(short, "ann") }()
				time.Sleep(time.Millisecond)
				_, _ = c.nodes[0].RevokeAccessToken(ctx, id)
			})
		})
	}
}

func TestRootWithBinaryNameEndsThroughAFollower(t *testing.T) {
	withTwoRoots(t, func(t *testing.T, ctx context.Context, c *testCluster, _ kv.TokenID) {
		const name = "ann\xff"
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		must := succeeds[kv.Header](t)
		must(c.nodes[0].AddUser(ctx, kv.NewUser{Name: name, Password: "sesame"}))
		must(c.nodes[0].GrantRole(ctx, name, kv.RootName))
		must(c.nodes[1].DeleteUser(ctx, name))
		must(c.nodes[1].DeleteUser(ctx, "ann"))
	})
}
