package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
)

// store contains the methods of an embedded member that a client also has.
type store interface {
	kv.Store
	Put(ctx context.Context, key, value string, opts ...kv.PutOption) (kv.PutResult, error)
	Get(ctx context.Context, key string, level kv.ReadLevel) (kv.KeyValue, error)
	Delete(ctx context.Context, key string) (kv.DeleteResult, error)
	Ready(ctx context.Context) error
	Done() <-chan struct{}
	Err() error
	Close() error
}

var (
	_ store = (*concord.Node)(nil)
	_ store = (*client.Client)(nil)
)

func TestReady(t *testing.T) {
	t.Parallel()
	addr, stop := serve(t, kvtest.NewModel(kv.Limits{}), server.Config{})
	c := open(t, client.Config{Endpoints: []string{addr}})
	if err := c.Ready(t.Context()); err != nil {
		t.Errorf("with a running member: %v", err)
	}
	stop()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := c.Ready(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("without a member: %v, want %v", err, context.DeadlineExceeded)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	<-c.Done()
	if err := c.Ready(t.Context()); !errors.Is(err, kv.ErrClosed) || c.Err() != nil {
		t.Errorf("after Close: %v, want %v", err, kv.ErrClosed)
	}
}
