package gate

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
)

// A request store must renew the auth revision only for a caller that was current at the start of
// the request, and whose credentials are unchanged.
func TestRenewal(t *testing.T) {
	ctx := t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	node, err := concord.Open(ctx, t.TempDir())
	must(nil, err)
	defer node.Close()
	must(node.AddRole(ctx, kv.RootName))
	for _, user := range []string{kv.RootName, "alice", "bob"} {
		must(node.AddUser(ctx, kv.NewUser{Name: user, NoPassword: true}))
		must(node.GrantRole(ctx, user, kv.RootName))
	}
	must(node.EnableAuth(ctx))
	g := New(node, Config{Cluster: node, Capabilities: node.Capabilities()})
	login := func(user string) context.Context {
		ctx, err := g.Authorize(ctx, Credentials{Certificate: user}, kv.AnyUser)
		must(nil, err)
		return ctx
	}
	alice, bob := login("alice"), login("bob")
	aliceStore, bobStore := g.RequestStore(alice, Origin{}), g.RequestStore(bob, Origin{})
	must(node.DeleteUser(ctx, "bob"))
	must(node.AddUser(ctx, kv.NewUser{Name: "bob", NoPassword: true}))
	must(node.GrantRole(ctx, "bob", kv.RootName))
	for _, c := range []struct {
		name  string
		ctx   context.Context
		store kv.Store
		want  error
	}{
		{"a running request", alice, aliceStore, nil},
		{"a new request with an old revision", alice, g.RequestStore(alice, Origin{}), kv.ErrAuthOldRevision},
		{"a user that was deleted and added again", bob, bobStore, kv.ErrAuthOldRevision},
		{"a context without a caller", ctx, aliceStore, kv.ErrUserEmpty},
	} {
		if _, err := c.store.Range(c.ctx, kv.Range{Key: []byte("k")}); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, err, c.want)
		}
	}

	racing := &racingStore{Store: node}
	store, roles := g.Renewing(racing), 0
	for name, call := range map[string]func() error{
		"Range": func() error {
			_, err := store.Range(alice, kv.Range{Key: []byte("k")})
			return err
		},
		"Txn": func() error {
			_, err := kv.Put(alice, store, "k", "v")
			return err
		},
		"Watch": func() error {
			for _, err := range store.Watch(alice, kv.WatchRequest{Key: []byte("k")}) {
				return err
			}
			return errors.New("the watch has ended without a batch")
		},
	} {
		roles++
		racing.change = sync.OnceFunc(func() { must(node.AddRole(ctx, fmt.Sprint("role", roles))) })
		if err := call(); err != nil {
			t.Errorf("%s during a change of roles: %v", name, err)
		}
	}
}

// racingStore calls change after a call has passed the gate, and before the member executes it.
type racingStore struct {
	kv.Store
	change func()
}

func (s *racingStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	s.change()
	return s.Store.Range(ctx, r)
}

func (s *racingStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	s.change()
	return s.Store.Txn(ctx, t)
}

func (s *racingStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	s.change()
	return s.Store.Watch(ctx, w)
}
