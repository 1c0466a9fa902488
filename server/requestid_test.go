package server_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// startHTTP starts a cluster, and returns an HTTP client for each member.
func startHTTP(t *testing.T, n int) (c *concordtest.Cluster, members []*browser) {
	t.Helper()
	c = concordtest.Start(t, n)
	for i := range n {
		addrs, _ := start(t, c.Node(i), c.Node(i), server.Config{})
		members = append(members, newBrowser(t, addrs[0].String()))
	}
	return c, members
}

func requestID(seq int) string { return fmt.Sprintf("Concord-Request-ID: 0123456789abcdef:%d", seq) }

func textOf(resp *http.Response) string {
	text, _ := io.ReadAll(resp.Body) // the body is in memory
	return string(text)
}

// resultOf sends a request that must succeed, and decodes its response.
func resultOf[T any](b *browser, request, header string) (out T) {
	b.t.Helper()
	if err := json.NewDecoder(b.expect(request, header, "", 200, "").Body).Decode(&out); err != nil {
		b.t.Errorf("%s: %v", request, err)
	}
	return out
}

func TestRepeatedWritesOnOtherMembers(t *testing.T) { virtual.Run(t, testRepeatedWritesOnOtherMembers) }

func testRepeatedWritesOnOtherMembers(t *testing.T) {
	_, m := startHTTP(t, 3)
	fence := "Concord-Fence: " + resultOf[wire.Lock](m[0], "POST /v1/locks/l?ttl=1h", "").Fence
	for i, c := range []struct {
		request, header, body string
		status                int
	}{
		{"PUT /v1/keys/k", "", "1", 200},
		{"PUT /v1/keys/new", "If-None-Match: *", "1", 201},
		{"PUT /v1/keys/k", "If-Match: ETAG", "1", 200},
		{"PUT /v1/keys/k", `If-Match: "1", ETAG`, "1", 200},
		{"PUT /v1/keys/k", `If-Match: "1"`, "1", 412},
		{"PUT /v1/keys/k", fence + "\nIf-Match: ETAG", "1", 200},
		{"PATCH /v1/keys/k", "", `{"a":1}`, 200},
		{"PATCH /v1/keys/patched", "", `{"a":1}`, 201},
		{"PATCH /v1/keys/k", fence + "\nIf-Match: ETAG", `{"a":1}`, 200},
		{"DELETE /v1/keys/k", "", "", 200},
		{"DELETE /v1/keys?prefix=k", "", "", 200},
		{"POST /v1/txn", "", `{"if":[{"key":"k","value":"{}"}],"then":[{"get":"k"},{"put":"k","value":"1","ttl":30}]}`, 200},
		{"POST /v1/queues/q", fence, `{"data":"a"}`, 200},
		{"POST /v1/queues/q?id=b", "", `{"data":"b"}`, 200},
		{"POST /v1/locks/other?ttl=1h", "", "", 200},
	} {
		put := func(value string) string {
			txn := m[0].expect("POST /v1/txn", "", `{"then":[{"put":"k","value":"`+value+`"}]}`, 200, "")
			return regexp.MustCompile(`\d+`).FindString(textOf(txn))
		}
		header := strings.ReplaceAll(c.header, "ETAG", put("{}")) + "\n" + requestID(i+1)
		first := textOf(m[0].expect(c.request, header, c.body, c.status, ""))
		for j, later := range []string{"[]", "not JSON"} {
			revision := put(later)
			m[1+j].expect(c.request, header, c.body, c.status, first)
			m[0].expect("GET /v1/keys/k", "Accept: application/json", "", 200, `"revision":`+revision+"}")
		}
	}
}

// A conflict with another patch must not become the stored result of a request.
func TestConcurrentPatchesWithRequestIDs(t *testing.T) {
	t.Parallel()
	_, m := startHTTP(t, 1)
	m[0].expect("PUT /v1/keys/k", "", "{}", 201, "")
	var copies sync.WaitGroup
	for i := range 40 {
		copies.Go(func() { m[0].expect("PATCH /v1/keys/k", requestID(1+i/2), fmt.Sprintf(`{"f%d":1}`, i/2), 200, "") })
	}
	copies.Wait()
	if k := resultOf[wire.Key](m[0], "GET /v1/keys/k", "Accept: application/json"); k.Version != 21 || strings.Count(*k.Value, "f") != 20 {
		t.Errorf("got %s at version %d, want 20 fields and 20 changes", *k.Value, k.Version)
	}
	m[0].expect("PATCH /v1/keys/k?lease=7", requestID(50), "{}", 404, "LEASE_NOT_FOUND")
}

func TestWriteHeaders(t *testing.T) {
	t.Parallel()
	_, m := startHTTP(t, 1)
	b := m[0]
	for range 2 {
		b.expect("PUT /v1/keys/a", "Idempotency-Key: x", "1", 201, `{"revision":2}`)
		b.expect("PUT /v1/keys/b", "Idempotency-Key: x", "1", 201, `{"revision":3}`)
		b.expect("PUT /v1/keys/b", "Idempotency-Key: x", "other", 422, "")
	}
	b.expect("PUT /v1/keys/a", requestID(100), "2", 200, "")
	b.expect("PUT /v1/keys/a?request-id=0123456789abcdef:100", "", "2", 200, `{"revision":4}`)
	b.expect("PUT /v1/keys/a?request-id=", "", "3", 400, "nothing was done")
	b.expect("DELETE /v1/keys/a", requestID(100), "", 422, `"REQUEST_ID_REUSED","outcome":"none"`)
	b.expect("DELETE /v1/keys/a", requestID(1), "", 409, `"REQUEST_TOO_OLD","outcome":"unknown"`)
	for _, header := range []string{
		requestID(0), "Concord-Request-ID: ", "Concord-Request-ID: short:1", "Idempotency-Key: ", requestID(101) + "\nIdempotency-Key: y",
		"Concord-Fence: ", "Concord-Fence: 0:missing", "Concord-Fence: 2:", "Concord-Fence: 2:%zz",
	} {
		b.expect("DELETE /v1/keys/a", header, "", 400, "nothing was done")
	}
	for _, header := range []string{requestID(101), "Idempotency-Key: y", "Concord-Fence: 2:a"} {
		b.expect("POST /v1/leases?ttl=1s", header, "", 400, "does not support")
		b.expect("GET /v1/keys/a", header, "", 200, "2")
	}
	const wrapped = "Content-Type: " + wire.ValueType
	b.expect("PUT /v1/keys/a", wrapped, `{}`, 400, "exactly one")
	b.expect("PUT /v1/keys/a", wrapped, `{"value_base64":"/w=="}`, 200, "")
	b.expect("GET /v1/keys/a", "", "", 200, "\xff")
	b.expect("GET /v1/keys?keys-only=True", "", "", 200, `"a","create_revision"`)
}

func TestStoredResultsBelongToTheirUser(t *testing.T) {
	t.Parallel()
	_, b, _ := startWithUsers(t)
	for user, key := range map[string]string{"root": "secret", "alice": "app/a"} {
		b.expect("POST /v1/login", withCookie, `{"user":"`+user+`","password":"pw-`+user+`"}`, 200, "")
		b.expect("POST /v1/txn", withCookie+"\n"+requestID(1), `{"then":[{"put":"`+key+`","value":"1"},{"get":"`+key+`"}]}`, 200, key)
	}
	c, err := client.New(client.Config{Endpoints: []string{b.base}, User: "alice", Password: "pw-alice"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	put := kv.Txn{
		ID:      kv.RequestID{Client: wire.HTTPClientID("root", "0123456789abcdef"), Seq: 1},
		Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("app/a")}, {Kind: kv.OpRange, Range: &kv.Range{Key: []byte("app/a")}}},
	}
	if res, err := c.Txn(t.Context(), put); kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("gRPC with the ID of an HTTP client: got %+v and %v, want an invalid argument", res, err)
	}
}

func TestAccessTokensShareNoResults(t *testing.T) {
	t.Parallel()
	node, b, _ := startWithUsers(t)
	for i, name := range []string{"", "", "same", "same"} {
		token, key := kv.NewSecretToken(), fmt.Sprint("key", i)
		id, _ := kv.ParseSecretToken(token)
		if _, _, err := node.CreateToken(t.Context(), kv.NewAccessToken{ID: id, Name: name, Roles: []string{"root"}}); err != nil {
			t.Fatal(err)
		}
		header := "Authorization: " + token
		b.expect("POST /v1/txn", header+"\n"+requestID(1), `{"then":[{"put":"`+key+`","value":"1"},{"get":"`+key+`"}]}`, 200, key)
		if name != "" {
			b.expect("DELETE /v1/auth/tokens/"+name, header, "", 200, "")
		}
	}
}
