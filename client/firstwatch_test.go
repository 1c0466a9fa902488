package client_test

import (
	"context"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// The first call of a client is a watch, which must log in again when authentication is enabled.
func TestFirstWatchSurvivesEnableAuth(t *testing.T) { virtual.Run(t, testFirstWatchSurvivesEnableAuth) }

func testFirstWatchSurvivesEnableAuth(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	node, addr := withUsers(t, server.AuthConfig{})
	must(t)(node.DisableAuth(ctx))
	alice := open(t, client.Config{Endpoints: []string{addr}, User: "alice", Password: "pass"})
	for batch, err := range alice.Watch(ctx, kv.WatchRequest{Key: []byte("a")}) {
		if err != nil {
			t.Fatal(err)
		}
		if len(batch.Events) > 0 {
			return
		}
		must(t)(node.EnableAuth(ctx))
		if _, err := kv.Put(ctx, node, "a", "x"); err != nil {
			t.Fatal(err)
		}
	}
	t.Fatal("the watch has ended without the event")
}
