package client_test

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/poll"
)

// A client that has verified one connection must verify the next one too.
func TestClusterIDOfEachConnection(t *testing.T) {
	t.Parallel()
	addr := loopback.For(t)
	start := func() (*concord.Node, func()) {
		node, err := concord.Open(t.Context(), t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = node.Close() })
		_, stop := serveCluster(t, node, node, server.Config{Listeners: []net.Listener{listenAt(t, addr)}})
		return node, stop
	}
	first, stop := start()
	c, err := client.New(client.Config{Endpoints: []string{addr}, ClusterID: first.Status().Cluster, ConnectTimeout: 50 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	calls := map[string]func() error{
		"gRPC": func() error {
			_, err := kv.Put(t.Context(), c, "key", "value")
			return err
		},
		"HTTP": func() error { return c.CallHTTP(t.Context(), "PUT", "/v1/keys/key", "value", nil) },
	}
	for protocol, call := range calls {
		poll.Until(t, "a write with "+protocol, func() bool { return call() == nil })
	}
	stop()
	second, _ := start()
	for protocol, call := range calls {
		poll.Until(t, "a rejection with "+protocol, func() bool {
			err := call()
			if err == nil {
				t.Fatalf("%s: another cluster has accepted a write", protocol)
			}
			return errors.Is(err, client.ErrOtherCluster) && strings.Contains(err.Error(), "belongs to another cluster")
		})
	}
	if keys := second.Status().Keys; keys != 0 {
		t.Errorf("the other cluster has %d keys, want 0", keys)
	}
}
