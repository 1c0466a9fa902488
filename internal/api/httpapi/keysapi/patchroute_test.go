package keysapi_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

// TestPatch checks merges of values and their conditions.
func TestPatch(t *testing.T) {
	m := start(t)
	m.run([]call{
		{"PATCH /v1/keys/a", "", `{"x":1,"y":null}`, 201, `{"revision":2}` + "\n", "2"},
		{"PATCH /v1/keys/a", "Content-Type: application/merge-patch+json", ` {"y":2} `, 200, `{"revision":3}` + "\n", "3"},
		{"GET /v1/keys/a", "", "", 200, `{"x":1,"y":2}`, "3"},
		{"PATCH /v1/keys/a", "If-Match: \"2\"", `{"y":3}`, 412, "exists at revision 3", "3"},
		{"PATCH /v1/keys/a", "If-None-Match: *", `{"y":3}`, 412, "exists at revision 3", "3"},
		{"PATCH /v1/keys/b", "If-Match: *", `{"y":3}`, 412, "does not exist", ""},
		{"PATCH /v1/keys/a", "Content-Type: application/json-patch+json", `[]`, 415, "RFC 7396", ""},
		{"PATCH /v1/keys/a", "Content-Type: json patch", `[]`, 415, "RFC 7396", ""},
		{"PATCH /v1/keys/a", "", `{y:1}`, 400, "not valid JSON", ""},
		{"PATCH /v1/keys/a", "", ``, 400, "not valid JSON", ""},
		{"PUT /v1/keys/c", "", "text", 201, `{"revision":4}` + "\n", ""},
		{"PATCH /v1/keys/c", "", `{"y":1}`, 409, "is not a JSON object", ""},
		{"PUT /v1/keys/d?ttl=1h", "", "{}", 201, `{"revision":5}` + "\n", ""},
		{"PATCH /v1/keys/d", "", `{"y":1}`, 200, `{"revision":6}` + "\n", ""},
		{"PUT /v1/keys/e", "", `{"x":1, "\ud800":1}`, 201, `{"revision":7}` + "\n", ""},
		{"PATCH /v1/keys/e", "", `{"y":1}`, 409, "not valid Unicode", ""},
		{"PATCH /v1/keys/a", "Content-Type: application/json", `[{"op":"replace","path":"/y","value":3}]`, 415, "not a JSON object", ""},
		{"PATCH /v1/keys/a", "", `null`, 415, "not a JSON object", ""},
		{"PUT /v1/keys/list", "", `[1, 2]`, 201, `{"revision":8}` + "\n", ""},
		{"PATCH /v1/keys/list", "", `{"y":1}`, 409, "is not a JSON object", ""},
	})
	if k, err := m.node.Get(t.Context(), "d", kv.Strong); err != nil || k.Expires == 0 {
		t.Errorf("got %+v and %v, want a key that retains its TTL", k, err)
	}
}

// A patch, and a put with the expiry time of a read, do not postpone the expiry.
func TestUpdatesKeepExpiry(t *testing.T) {
	m := start(t)
	created, err := m.node.Put(t.Context(), "a", "{}", kv.WithTTL(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	want := created.Time.Add(time.Hour)
	r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, m.base+"/v1/keys/a", nil) // the URL is valid
	r.Header.Set("Accept", "application/json")
	resp, err := m.http.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var read struct{ Expires kv.Time }
	if err := json.NewDecoder(resp.Body).Decode(&read); err != nil || read.Expires != want {
		t.Errorf("the read states the expiry time %d (error %v), want %d", read.Expires, err, want)
	}
	for _, c := range []call{
		{"PATCH /v1/keys/a", "", `{"x":1}`, 200, `{"revision":3}` + "\n", "3"},
		{"PATCH /v1/keys/a", "Idempotency-Key: a-request-with-an-id", `{"x":2}`, 200, `{"revision":4}` + "\n", "4"},
		{fmt.Sprint("PUT /v1/keys/a?ttl=5h&expires=", want), "", "{}", 200, `{"revision":5}` + "\n", "5"},
		{"PUT /v1/keys/a?expires=1", "", "{}", 400, "ttl is missing", ""},
		{"PUT /v1/keys/a?ttl=1s&expires=0", "", "{}", 400, "positive number", ""},
	} {
		time.Sleep(2 * time.Millisecond) // the cluster time must advance
		m.run([]call{c})
		if k, err := m.node.Get(t.Context(), "a", kv.Strong); err != nil || k.Expires != want {
			t.Errorf("after %v, the key expires at %d (error %v), want %d", c, k.Expires, err, want)
		}
	}
}

// TestConcurrentPatches checks that no concurrent change of a value is lost.
func TestConcurrentPatches(t *testing.T) {
	m := start(t)
	const clients = 20
	var group sync.WaitGroup
	var created atomic.Int32
	for i := range clients {
		group.Go(func() {
			r, err := http.NewRequestWithContext(t.Context(), http.MethodPatch, m.base+"/v1/keys/a", strings.NewReader(fmt.Sprintf(`{"f%02d":%d}`, i, i)))
			if err != nil {
				t.Error(err)
				return
			}
			resp, err := m.http.Do(r)
			if err != nil {
				t.Error(err)
				return
			}
			text, _ := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			if resp.StatusCode == http.StatusCreated {
				created.Add(1)
			} else if resp.StatusCode != http.StatusOK {
				t.Errorf("%s %s", resp.Status, text)
			}
		})
	}
	group.Wait()
	if n := created.Load(); n != 1 {
		t.Errorf("%d responses have the status 201, want 1", n)
	}
	if k, err := m.node.Get(t.Context(), "a", kv.Strong); err != nil || strings.Count(string(k.Value), ":") != clients {
		t.Errorf("got %s (%v), want %d fields", k.Value, err, clients)
	}
}

// racingStore lets another client act just before the first transaction.
type racingStore struct {
	kv.Store
	otherClient func() error // acts only once
}

func (s racingStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if err := s.otherClient(); err != nil {
		return kv.TxnResult{}, err
	}
	return s.Store.Txn(ctx, t)
}

// If the key vanishes between the read and the write of a PATCH, the new key is permanent.
func TestPatchInheritsNothingFromADeletedKey(t *testing.T) {
	ctx, node := t.Context(), start(t).node
	const lease = 7
	if _, err := node.Grant(ctx, kv.Grant{ID: lease, TTL: time.Hour}); err != nil {
		t.Fatal(err)
	}
	remove := func() error {
		_, err := node.Txn(ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: []byte("k")}}})
		return err
	}
	revoke := func() error {
		_, err := node.Revoke(ctx, lease)
		return err
	}
	for _, c := range []struct {
		name, header string
		old          kv.Op
		otherClient  func() error
	}{
		{"TTL", "", kv.Op{TTL: time.Hour}, remove},
		{"lease", "", kv.Op{Lease: lease}, remove},
		{"request ID", "Idempotency-Key: a-request-with-an-id", kv.Op{Lease: lease}, remove},
		{"revoked lease", "", kv.Op{Lease: lease}, revoke},
	} {
		c.old.Kind, c.old.Key, c.old.Value = kv.OpPut, []byte("k"), []byte(`{"old":1}`)
		if _, err := node.Txn(ctx, kv.Txn{Success: []kv.Op{c.old}}); err != nil {
			t.Fatal(err)
		}
		m, stop := serveStore(t, racingStore{node, sync.OnceValue(c.otherClient)}, node)
		m.run([]call{{"PATCH /v1/keys/k", c.header, `{"new":1}`, 201, "revision", ""}})
		stop()
		if k, err := node.Get(ctx, "k", kv.Strong); err != nil || string(k.Value) != `{"new":1}` || k.Lease != 0 || k.Expires != 0 {
			t.Errorf("%s: got %+v (%v), want a permanent key with only the new field", c.name, k, err)
		}
	}
}
