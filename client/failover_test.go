package client_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// cutOff is a member that responds to its clients, but waits for a quorum.
type cutOff struct{ *concord.Node }

func never[R any](ctx context.Context) (none R, _ error) {
	<-ctx.Done()
	return none, ctx.Err()
}

func (cutOff) AuthStatus(ctx context.Context) (kv.AuthStatus, error) {
	return never[kv.AuthStatus](ctx)
}
func (cutOff) Txn(ctx context.Context, _ kv.Txn) (kv.TxnResult, error) {
	return never[kv.TxnResult](ctx)
}
func (cutOff) Range(ctx context.Context, _ kv.Range) (kv.RangeResult, error) {
	return never[kv.RangeResult](ctx)
}

func (cutOff) CheckPassword(ctx context.Context, _, _ string) (uint64, error) {
	return never[uint64](ctx)
}

func TestLoginLeavesMemberWithoutQuorum(t *testing.T) {
	need.Long(t)
	virtual.Run(t, testLoginLeavesMemberWithoutQuorum)
}

func testLoginLeavesMemberWithoutQuorum(t *testing.T) {
	endpoints := cutOffAndHealthy(t)
	cfg := client.Config{Endpoints: endpoints[:1], Stall: time.Hour, Timeout: shortTimeout, User: "u", Password: "p"}
	if _, err := open(t, cfg).Put(t.Context(), "a", "1"); err == nil || !strings.Contains(err.Error(), "cannot log in") {
		t.Errorf("the error does not name the login: %v", err)
	}
	cfg.Endpoints = endpoints
	if _, err := open(t, cfg).Put(t.Context(), "a", "1"); err != nil {
		t.Error(err)
	}
}

func cutOffAndHealthy(t *testing.T) []string {
	node := concordtest.Start(t, 1).Node(0)
	first, _ := serveCluster(t, cutOff{node}, node, server.Config{})
	second, _ := serveCluster(t, node, node, server.Config{})
	return []string{first, second}
}

func TestWriteLeavesMemberWithFullDisk(t *testing.T) {
	need.Long(t)
	virtual.Run(t, testWriteLeavesMemberWithFullDisk)
}

func testWriteLeavesMemberWithFullDisk(t *testing.T) {
	node := concordtest.Start(t, 1).Node(0)
	full := &failing{Store: node}
	full.err.Store(new(error(kv.ErrNoSpace)))
	first, _ := serveCluster(t, full, node, server.Config{})
	second, _ := serveCluster(t, full, node, server.Config{})
	healthy, _ := serveCluster(t, node, node, server.Config{})
	for want, endpoints := range map[error][]string{nil: {first, second, healthy}, kv.ErrNoSpace: {first, second}} {
		if _, err := open(t, client.Config{Endpoints: endpoints, Stall: time.Hour}).Put(t.Context(), "a", "1"); !errors.Is(err, want) {
			t.Errorf("put with %d endpoints: %v, want %v", len(endpoints), err, want)
		}
	}
}

func TestCallLeavesMemberWithoutQuorum(t *testing.T) {
	virtual.Run(t, testCallLeavesMemberWithoutQuorum)
}

func testCallLeavesMemberWithoutQuorum(t *testing.T) {
	ctx, endpoints := t.Context(), cutOffAndHealthy(t)
	cfg := client.Config{Endpoints: endpoints, Stall: time.Hour, Timeout: shortTimeout}
	_, write := open(t, cfg).Put(ctx, "a", "1")
	_, read := kv.Get(ctx, open(t, cfg), "a", kv.Strong)
	cfg.NoRequestIDs = true
	if _, err := open(t, cfg).Put(ctx, "a", "2"); !errors.Is(err, kv.ErrTimeout) {
		t.Errorf("a write without a request ID has not waited for its outcome: %v", err)
	}
	if err := errors.Join(write, read); err != nil {
		t.Error(err)
	}
}
