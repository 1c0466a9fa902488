package client_test

import (
	"log/slog"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// openAdmin returns a member with the name n1, and a client of it.
func openAdmin(t *testing.T, cfg server.Config) (*concord.Node, *client.Client) {
	t.Helper()
	node, err := concord.Open(t.Context(), t.TempDir(), concord.Name("n1"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	if err := node.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	addr, _ := serveCluster(t, node, node, cfg)
	return node, open(t, client.Config{Endpoints: []string{addr}, Timeout: time.Minute})
}

func TestClusterStatusAndMembers(t *testing.T) {
	t.Parallel()
	node, c := openAdmin(t, server.Config{})
	ctx := t.Context()
	s, err := c.ClusterStatus(ctx)
	if err != nil || s.Leader != node.Status().Member.String() || len(s.Members) != 1 || s.Members[0].Version != concord.Version {
		t.Errorf("status %+v, %v", s, err)
	}
	got, err := c.ClusterMembers(ctx)
	if err != nil || len(got) != 1 || got[0].ID != node.Status().Member || got[0].Name != "n1" {
		t.Errorf("members %+v, %v", got, err)
	}
	_, err = c.ClusterPromote(ctx, "n1")
	wantErr(t, "promote a voter", err, kv.ErrNotLearner)
	_, err = c.ClusterRemove(ctx, "n2")
	wantErr(t, "remove an unknown member", err, kv.ErrMemberNotFound)
	_, err = c.ClusterMoveLeader(ctx, "n2")
	wantErr(t, "move the leader to an unknown member", err, kv.ErrMemberNotFound)
	if _, err := c.ClusterLeave(ctx, "n2"); kv.CodeOf(err) != kv.FailedPrecondition {
		t.Errorf("leave with the name of another member: %v", err)
	}
	if _, err := c.ClusterAdd(ctx, "n2", []string{"no port"}); kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("add a member with an invalid address: %v", err)
	}
}

func TestClusterSettings(t *testing.T) {
	t.Parallel()
	level := new(slog.LevelVar)
	node, c := openAdmin(t, server.Config{LogLevel: level})
	ctx := t.Context()

	before, err := c.Autopilot(ctx)
	if err != nil {
		t.Fatal(err)
	}
	changed, err := c.ChangeAutopilot(ctx, client.AutopilotChange{DeadAfter: new(time.Hour + time.Microsecond)})
	want := kv.Autopilot{Enabled: before.Enabled, Voters: before.Voters, DeadAfter: time.Hour + time.Millisecond, RemoveAfter: before.RemoveAfter}
	if stored, _ := node.Autopilot(ctx); err != nil || changed.Autopilot != want || stored.Autopilot != want {
		t.Errorf("autopilot: returned %+v, stored %+v, %v; want %+v", changed, stored, err, want)
	}

	if err := c.ChangeReadRules(ctx, kv.ReadChange{LeaderReads: new(true), History: new(kv.MaxTTL)}); err != nil {
		t.Fatal(err)
	}
	rules, err := c.ReadRules(ctx)
	if stored, _ := node.ReadRules(ctx); err != nil || rules != stored || !rules.LeaderReads || rules.History != kv.MaxTTL {
		t.Errorf("read rules: returned %+v, stored %+v, %v", rules, stored, err)
	}

	if err := c.SetLogLevel(ctx, slog.LevelWarn+1); err != nil {
		t.Fatal(err)
	}
	if got, err := c.LogLevel(ctx); err != nil || got != slog.LevelWarn+1 || level.Level() != got {
		t.Errorf("log level: returned %v, stored %v, %v", got, level.Level(), err)
	}
}

func TestTokensByName(t *testing.T) {
	t.Parallel()
	k, ctx := newTokenTest(t), t.Context()
	read := kv.Permission{Access: kv.ReadAccess, Key: []byte("k")}
	const name = "web/1 ?%" // needs escapes in a path
	_, made := k.create(kv.NewAccessToken{Name: name, Permissions: []kv.Permission{read}})
	if d, err := k.root.CanByName(ctx, name, read); err != nil || !d.Allowed || d.Because != kv.ReasonPermissions {
		t.Errorf("decision %+v, %v", d, err)
	}
	if got, err := k.root.RevokeTokenByName(ctx, name); err != nil || got.ID != made.ID.String() || got.Name != name || got.Revision == 0 {
		t.Errorf("revoked %+v, %v", got, err)
	}
	_, err := k.root.RevokeTokenByName(ctx, name)
	wantErr(t, "revoke again", err, kv.ErrTokenNotFound)
}

// Children must return the same children as kv.Children.
func TestChildren(t *testing.T) {
	t.Parallel()
	node, c := openAdmin(t, server.Config{})
	ctx := t.Context()
	for _, key := range []string{"a", "a/b", "a/c:1", "a/c:2", "a/d/e", "a/d/f", "a/\xff", "a/\xff/x", "z"} {
		if _, err := node.Put(ctx, key, "v"); err != nil {
			t.Fatal(err)
		}
	}
	a := []byte("a/")
	for _, r := range []kv.ChildrenRequest{
		{}, {Prefix: a}, {Prefix: a, Limit: 2}, {Prefix: a, Delimiter: ":"}, {Prefix: a, Revision: 4}, {Prefix: []byte("none")},
		{Prefix: a, After: []byte("a/b")}, {Prefix: a, After: []byte("a/d/")}, {Prefix: a, After: []byte("a/d/e")}, {After: []byte("a")},
	} {
		want, err := kv.Children(ctx, node, r)
		if err != nil {
			t.Fatal(err)
		}
		got, err := c.Children(ctx, r)
		diff := cmp.Diff(want.Children, got.Children, cmpopts.IgnoreFields(kv.Child{}, "KV"), cmpopts.EquateEmpty())
		if err != nil || diff != "" || got.More != want.More || got.Revision != want.Revision {
			t.Errorf("%+v: %v, more %t at revision %d, want %t at %d (-want +got):\n%s", r, err, got.More, got.Revision, want.More, want.Revision, diff)
		}
	}
	_, err := c.Children(ctx, kv.ChildrenRequest{Revision: 1000})
	wantErr(t, "a future revision", err, kv.ErrFutureRevision)
}
