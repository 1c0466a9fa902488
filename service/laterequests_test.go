package service_test

import (
	"context"
	"errors"
	"testing"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/service"
)

// delayingStore returns a timeout for the first deletion, and keeps it for the test.
type delayingStore struct {
	kv.Store
	delayed *kv.Txn
}

func (s *delayingStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if s.delayed == nil && len(t.Success) > 0 && t.Success[0].Kind == kv.OpDelete {
		s.delayed = &t
		return kv.TxnResult{}, kv.ErrTimeout
	}
	return s.Store.Txn(ctx, t)
}

func TestLateRemovalLeavesTheNextRegistration(t *testing.T) {
	ctx, s := t.Context(), &delayingStore{Store: kvtest.NewModel(kv.Limits{})}
	in := service.Instance{Service: "web", ID: "a", Address: "127.0.0.1", Port: 80}
	r, err := service.Register(ctx, s, in, service.TTL(10*service.DefaultTTL))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close(ctx) }()
	if err := r.Remove(ctx, "web", "a"); !errors.Is(err, kv.ErrTimeout) {
		t.Fatalf("got error %v, want %v", err, kv.ErrTimeout)
	}
	if err := r.Add(ctx, in); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Store.Txn(ctx, *s.delayed); err != nil {
		t.Fatal(err)
	}
	if _, err := kv.Get(ctx, s, servicekey.Ref{Service: "web", ID: "a"}.InstanceKey(), kv.Strong); err != nil {
		t.Errorf("the instance after the late removal: %v", err)
	}
}

func TestLateDeregistrationLeavesTheNextRegistration(t *testing.T) {
	ctx, s := t.Context(), &delayingStore{Store: kvtest.NewModel(kv.Limits{})}
	in := service.Instance{Service: "web", ID: "a", Address: "127.0.0.1", Port: 80}
	if _, err := service.Put(ctx, s, in, service.DefaultTTL); err != nil {
		t.Fatal(err)
	}
	if err := service.Deregister(ctx, s, "web", "a"); !errors.Is(err, kv.ErrTimeout) {
		t.Fatalf("got error %v, want %v", err, kv.ErrTimeout)
	}
	if err := service.Deregister(ctx, s, "web", "a"); err != nil {
		t.Fatal(err)
	}
	if _, err := service.Put(ctx, s, in, service.DefaultTTL); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Store.Txn(ctx, *s.delayed); err != nil {
		t.Fatal(err)
	}
	if _, err := kv.Get(ctx, s, servicekey.Ref{Service: "web", ID: "a"}.InstanceKey(), kv.Strong); err != nil {
		t.Errorf("the instance after the late deregistration: %v", err)
	}
}
