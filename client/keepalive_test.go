package client_test

import (
	"context"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// partitionedStore does not respond to renewals, like a member without a connection to the leader.
type partitionedStore struct{ kv.Store }

func (partitionedStore) KeepAlive(ctx context.Context, _ kv.LeaseID) (kv.LeaseResult, error) {
	<-ctx.Done()
	return kv.LeaseResult{}, ctx.Err()
}

// If a member does not respond to a renewal, the client sends the renewal to the next one.
func TestKeepAliveOnPartitionedMember(t *testing.T) { virtual.Run(t, testKeepAliveOnPartitionedMember) }

func testKeepAliveOnPartitionedMember(t *testing.T) {
	m := kvtest.NewModel(kv.Limits{})
	lost, _ := serve(t, partitionedStore{m}, server.Config{})
	other, _ := serve(t, m, server.Config{})
	c := open(t, client.Config{Endpoints: []string{lost, other}, Stall: 50 * time.Millisecond, Timeout: time.Minute})
	g, err := c.Grant(t.Context(), kv.Grant{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	if res, err := c.KeepAlive(t.Context(), g.ID); err != nil || res.TTL != time.Hour {
		t.Errorf("KeepAlive returned %+v, error %v", res, err)
	}
}

// If the deadline of a renewal is earlier than twice Config.Stall, the client still tries the next
// member.
func TestKeepAliveWithEarlyDeadline(t *testing.T) {
	need.Long(t)
	virtual.Run(t, testKeepAliveWithEarlyDeadline)
}

func testKeepAliveWithEarlyDeadline(t *testing.T) {
	m := kvtest.NewModel(kv.Limits{})
	lost, _ := serve(t, partitionedStore{m}, server.Config{})
	other, _ := serve(t, m, server.Config{})
	c := open(t, client.Config{Endpoints: []string{lost, other}, Stall: time.Hour, Timeout: time.Minute})
	g, err := c.Grant(t.Context(), kv.Grant{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
	defer cancel()
	if res, err := c.KeepAlive(ctx, g.ID); err != nil || res.TTL != time.Hour {
		t.Errorf("got %+v and the error %v, want a TTL of one hour", res, err)
	}
}
