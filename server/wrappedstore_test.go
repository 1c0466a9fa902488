package server_test

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"net/http"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
)

// countingStore counts transactions, as an embedding program may do.
type countingStore struct {
	kv.Store
	txns atomic.Int64
}

func (s *countingStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	s.txns.Add(1)
	return s.Store.Txn(ctx, t)
}

// onlyCluster hides all methods of a member except those of [kv.Cluster].
type onlyCluster struct{ kv.Cluster }

const storePrefix = "app/"

func withPrefix(key []byte) []byte { return append([]byte(storePrefix), key...) }

// prefixStore stores each single key with a prefix.
type prefixStore struct{ kv.Store }

func (s prefixStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	r.Key = withPrefix(r.Key)
	return s.Store.Range(ctx, r)
}

func (s prefixStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	for i := range t.Success {
		t.Success[i].Key = withPrefix(t.Success[i].Key)
	}
	return s.Store.Txn(ctx, t)
}

func (s prefixStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	w.Key = withPrefix(w.Key)
	return s.Store.Watch(ctx, w)
}

// prefixNode is a prefixStore that has all other methods of the node.
type prefixNode struct{ *concord.Node }

func (s prefixNode) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	return prefixStore{s.Node}.Range(ctx, r)
}

func (s prefixNode) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	return prefixStore{s.Node}.Txn(ctx, t)
}

func (s prefixNode) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return prefixStore{s.Node}.Watch(ctx, w)
}

// openWithRoot opens a member with authentication on. The password of root is "secret".
func openWithRoot(t *testing.T) *concord.Node {
	t.Helper()
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	_, addUser := node.AddUser(t.Context(), kv.NewUser{Name: kv.RootName, Hash: cheapHashes["secret"]})
	_, addRole := node.AddRole(t.Context(), kv.RootName)
	_, grant := node.GrantRole(t.Context(), kv.RootName, kv.RootName)
	_, enable := node.EnableAuth(t.Context())
	if err := errors.Join(addUser, addRole, grant, enable); err != nil {
		t.Fatal(err)
	}
	return node
}

func newClient(t *testing.T, cfg client.Config) *client.Client {
	t.Helper()
	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// TestWrappedMemberChecksRights serves members behind wrappers that hide their
// optional methods. Clients without credentials must get no access.
func TestWrappedMemberChecksRights(t *testing.T) {
	t.Parallel()
	node := openWithRoot(t)
	for _, c := range []struct {
		name    string
		store   kv.Store
		cluster kv.Cluster
	}{
		{"no wrapper", node, node},
		{"store", &countingStore{Store: node}, node},
		{"cluster", node, onlyCluster{node}},
		{"store and cluster", &countingStore{Store: node}, onlyCluster{node}},
		{"prefix", prefixStore{node}, node},
		{"prefix and cluster", prefixStore{node}, onlyCluster{node}},
		{"embedded node", prefixNode{node}, node},
	} {
		t.Run(c.name, func(t *testing.T) {
			addrs, stop := start(t, c.store, c.cluster, server.Config{Etcd: server.EtcdConfig{Quota: 1}})
			defer stop()
			addr := addrs[0].String()
			for name, err := range anonymousCalls(t, addr) {
				if err == nil || !strings.Contains(err.Error(), kv.ErrUserEmpty.Message) {
					t.Errorf("%s without credentials: error %v, want %v", name, err, kv.ErrUserEmpty)
				}
			}
			if alarms := node.Alarms(); len(alarms) > 0 {
				t.Errorf("a client without credentials raised the alarms %v", alarms)
			}
		})
	}
	if got := node.Status().Revision; got != 1 {
		t.Errorf("revision is %d, want 1: a client without credentials wrote a key", got)
	}
}

// anonymousCalls makes calls of each kind without credentials, and returns their errors by name.
func anonymousCalls(t *testing.T, addr string) map[string]error {
	t.Helper()
	c, conn := newClient(t, client.Config{Endpoints: []string{addr}}), dial(t, addr, insecure.NewCredentials())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	errs := map[string]error{}
	_, errs["put"] = kv.Put(ctx, c, "k", "v")
	_, errs["get"] = kv.Get(ctx, c, "k", kv.Strong)
	_, errs["serializable get"] = kv.Get(ctx, c, "k", kv.Eventual)
	_, errs["delete"] = kv.Delete(ctx, c, "k")
	_, errs["grant lease"] = c.Grant(ctx, kv.Grant{TTL: time.Minute})
	for _, err := range c.Watch(ctx, kv.WatchRequest{Key: []byte("k")}) {
		errs["watch"] = err
		break
	}
	_, errs["list members"] = c.Members(ctx)
	_, errs["add member"] = c.AddMember(ctx, kv.Member{PeerAddrs: []string{"127.0.0.1:1"}, Learner: true})
	_, errs["etcd put"] = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})
	_, errs["compact"] = pb.NewKVClient(conn).Compact(ctx, &pb.CompactionRequest{Revision: 1})
	_, body := do(t, new(http.Transport), newRequest(t, http.MethodPost, "http://"+addr+"/v3/kv/put", `{"key":"aw=="}`))
	errs["put through the JSON gateway"] = errors.New(body)
	_, body = do(t, new(http.Transport), newRequest(t, http.MethodGet, "http://"+addr+"/v1/cluster/members", ""))
	errs["GET /v1/cluster/members"] = errors.New(body)
	return errs
}

// TestWrappedMemberServesUsers checks that users can log in and use a wrapped
// store, and that all their calls use the wrapper.
func TestWrappedMemberServesUsers(t *testing.T) {
	t.Parallel()
	node := openWithRoot(t)
	for name, store := range map[string]kv.Store{"store": prefixStore{node}, "embedded node": prefixNode{node}} {
		t.Run(name, func(t *testing.T) {
			addrs, stop := start(t, store, node, server.Config{})
			defer stop()
			c := newClient(t, client.Config{Endpoints: []string{addrs[0].String()}, User: kv.RootName, Password: "secret"})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			watching := false
			for batch, err := range c.Watch(ctx, kv.WatchRequest{Key: []byte("k")}) {
				if err != nil {
					t.Fatal(err)
				}
				if len(batch.Events) > 0 {
					if got := string(batch.Events[0].KV.Key); got != storePrefix+"k" {
						t.Errorf("the watch returned the key %q, want %q", got, storePrefix+"k")
					}
					break
				}
				if watching {
					continue
				}
				watching = true
				if _, err := kv.Put(ctx, c, "k", "v"); err != nil {
					t.Fatal(err)
				}
			}
			got, err := kv.Get(ctx, node, storePrefix+"k", kv.Strong)
			if err != nil || !bytes.Equal(got.Value, []byte("v")) {
				t.Errorf("the node has the value %q, error %v; want %q", got.Value, err, "v")
			}
		})
	}
}

// TestStoreWithoutUsers checks that a program's own store without users works
// without authentication.
func TestStoreWithoutUsers(t *testing.T) {
	t.Parallel()
	addrs, _ := start(t, kvtest.NewModel(kv.Limits{}), led(), server.Config{})
	c := newClient(t, client.Config{Endpoints: []string{addrs[0].String()}})
	if _, err := kv.Put(t.Context(), c, "k", "v"); err != nil {
		t.Error(err)
	}
}

// TestNodeCapabilities checks that a node declares all capabilities, and that a type
// that embeds it can replace them.
func TestNodeCapabilities(t *testing.T) {
	t.Parallel()
	node := openWithRoot(t)
	caps := reflect.ValueOf(kv.CapabilitiesOf(node, node))
	for i := range caps.NumField() {
		if name := caps.Type().Field(i).Name; caps.Field(i).IsNil() && name != "MemberRules" { // only for etcd's flags
			t.Errorf("the node does not declare the capability %s", name)
		}
	}
	wrapper := rulesNode{node}
	got := kv.CapabilitiesOf(wrapper, wrapper)
	if got.CallbackWatcher != nil {
		t.Error("the CallbackWatcher of an embedded node would bypass Watch of the wrapper")
	}
	if got.MemberRules == nil {
		t.Error("MemberRules of the wrapper is not used")
	}
}

// rulesNode adds rules to a node, as 'concord etcd' does.
type rulesNode struct{ *concord.Node }

func (rulesNode) MemberRules() (strict bool, maxLearners int) { return false, 2 }
