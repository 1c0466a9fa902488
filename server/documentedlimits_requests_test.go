package server_test

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/stalled"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// The tests of the files numbers_*_test.go repeat the numbers of the reference pages on limits and
// HTTP. They use no constants of the product, and a server with the default settings.

// defaultMember is a member at the current feature level, with a history and an HTTP client.
type defaultMember struct {
	*browser
	node *concord.Node
	addr string
}

func startDefaultMember(t *testing.T) defaultMember {
	t.Helper()
	// Rare heartbeats make minutes of virtual time cheap.
	node := concordtest.Start(t, 1, concord.Timing(time.Second, 10*time.Second)).Node(0)
	addrs, _ := start(t, node, node, server.Config{})
	m := defaultMember{browser: newBrowser(t, addrs[0].String()), node: node, addr: addrs[0].String()}
	m.web.Transport.(*http.Transport).ExpectContinueTimeout = time.Second
	c, err := client.New(client.Config{Endpoints: []string{m.base}})
	m.must(nil, err)
	defer c.Close()
	m.must(nil, c.RaiseLevel(t.Context(), 3))
	m.expect("PUT /v1/cluster/history", "", `{"enabled":true}`, 200, `"max_age_ms":2592000000,"max_bytes":1073741824`)
	return m
}

func (m defaultMember) must(_ any, err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// fill writes the keys prefix+NUMBER with the numbers from first to last in one transaction.
func (m defaultMember) fill(prefix string, first, last int, value string) {
	m.t.Helper()
	var ops []kv.Op
	for i := first; i <= last; i++ {
		ops = append(ops, kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "%s%05d", prefix, i), Value: []byte(value)})
	}
	m.must(m.node.Txn(m.t.Context(), kv.Txn{Success: ops}))
}

// awaitContinue lets a client read an early refusal, instead of failing to send its body.
const awaitContinue = "Expect: 100-continue"

func letters(n int) string { return strings.Repeat("a", n) }

// numbered returns the elements of a JSON list. Their format gets the numbers from first to last.
func numbered(format string, first, last int) string {
	var elements []string
	for i := first; i <= last; i++ {
		elements = append(elements, fmt.Sprintf(format, i))
	}
	return strings.Join(elements, ",")
}

func TestNumbersOfRequests(t *testing.T) { virtual.Run(t, testNumbersOfRequests) }

func testNumbersOfRequests(t *testing.T) {
	m := startDefaultMember(t)
	for range 251 {
		m.fill("k", 0, 0, "{}")
	}
	const address, history = `{"address":"127.0.0.1","port":1`, "PUT /v1/cluster/history"
	const where = "GET /v1/keys?prefix=none&where=@"
	number := func(n int) string { return fmt.Sprint(n) }
	spaces := func(n int) string { return strings.Repeat(" ", n) }
	stored := service.Instance{Address: "127.0.0.1", Port: 1, Weight: 2, Meta: map[string]string{"a": ""}}
	for _, c := range []struct {
		// The @ in the request or body is replaced by the part for the last accepted number, and
		// for the first refused one.
		request, body     string
		part              func(int) string
		accepted, refused int
		success, failure  int
		message           string
	}{
		{"PUT /v1/keys/@", "", letters, 1024, 1025, 201, 400, "KEY_TOO_LARGE"},
		{"POST /v1/txn", `{"then":[@]}`, func(n int) string { return numbered(`{"get":"%d"}`, 1, n) }, 10_000, 10_001, 200, 400, "TOO_MANY_OP"},
		{"POST /v1/leases?ttl=9223372@", "", func(n int) string { return fmt.Sprintf("%03d", n) }, 36, 37, 200, 400, ""},
		{where, "", letters, 4096, 4097, 200, 400, "4096"},
		{where, "", func(n int) string {
			return strings.Repeat("!", n-16_382) + strings.Repeat("(", 12) + "a" + strings.Repeat("?:a)", 12) + "||a" + strings.Repeat("<a", 1024)
		}, 16_384, 16_385, 200, 400, "too complex"},
		{where, "", func(n int) string { return fmt.Sprintf(`a matches "a{%d}"`, n-2) }, 500, 501, 200, 400, "501 instructions"},
		{where, "", func(n int) string {
			return fmt.Sprintf(`a matches "a{%d}"`, n-1602) + strings.Repeat(`||a matches "a{398}"`, 4)
		}, 2000, 2001, 200, 400, "too large together"},
		{where, "", func(n int) string { return `a matches "[` + strings.Repeat(`\\pZ`, n/2000) + `]"` }, 600_000, 602_000, 200, 400, "classes"},
		{"PATCH /v1/keys/p", "{@}", spaces, 1<<20 - 2, 1<<20 - 1, 201, 413, ""},
		{"PATCH /v1/keys/p", "@", func(n int) string { return strings.Repeat(`{"a":`, n) + "1" + strings.Repeat("}", n) }, 100, 101, 200, 400, "100"},
		{"POST /v1/history/undo", `{"dry_run":true,"revisions":[@]}`, func(n int) string { return numbered("%d", 253-n, 252) }, 250, 251, 200, 400, "250"},
		{"POST /v1/cluster/join", "{@}", spaces, 4096 - 2, 4096 - 1, 400, 413, ""},
		{"PUT /v1/cluster/autopilot", `{"leader_zone":"@"}`, letters, 63, 64, 200, 400, "63"},
		{"PUT /v1/services/@/i", address + "}", letters, 63, 64, 200, 400, "63"},
		{"PUT /v1/services/s/@", address + "}", letters, 260, 261, 200, 400, "260"},
		{"PUT /v1/services/s/i?ttl=@ms", address + "}", number, 1000, 999, 200, 400, "1s"},
		{"PUT /v1/service-maintenance/s/i?reason=@", "", letters, 500, 501, 200, 400, "500"},
		{"PUT /v1/services/s/j", address + `,"weight":2,"meta":{"a":"@"}}`, func(n int) string { return letters(n - len(stored.Value())) }, 8192, 8193, 200, 400, "8193"},
		{history, `{"add_exclude":[{"key":"@"}]}`, letters, 1024, 1025, 200, 400, "1024"},
		{history, `{"add_exclude":[@]}`, func(n int) string { return numbered(`{"key":"%d/"}`, 2, n) }, 64, 65, 200, 400, "64"},
		{history, `{"max_age_ms":@}`, number, 1000, 999, 200, 400, ""},
		{history, `{"max_bytes":@}`, number, 1 << 20, 1<<20 - 1, 200, 400, ""},
		{"PUT /v1/cluster/quotas", `{"max_keys":1,"prefix":"@"}`, letters, 256, 257, 200, 400, "256"},
		{"PUT /v1/cluster/quotas", `{"max_keys":1,"prefix":"@"}`, func(n int) string { return "q"[:n] }, 1, 0, 200, 400, ""},
		{"POST /v1/leases?ttl=60&id=@", "", func(n int) string { return fmt.Sprintf("%x", 0x7fffffffffffffff+uint64(n)) }, 0, 1, 200, 400, ""},
	} {
		try := func(n, status int, message string) {
			part := c.part(n)
			m.expect(strings.Replace(c.request, "@", url.QueryEscape(part), 1), awaitContinue, strings.Replace(c.body, "@", part, 1), status, message)
		}
		try(c.accepted, c.success, "")
		try(c.refused, c.failure, c.message)
	}
}

func TestNumbersOfGRPCRequests(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		conn := dial(t, m.addr, insecure.NewCredentials())
		for levels, want := range map[int]codes.Code{16: codes.OK, 17: codes.InvalidArgument} {
			txn := new(pb.TxnRequest)
			for range levels - 1 {
				txn = &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}}}
			}
			if _, err := pb.NewKVClient(conn).Txn(t.Context(), txn); status.Code(err) != want {
				t.Errorf("%d levels of transactions: got %v, want %v", levels, err, want)
			}
		}
		for size, accepted := range map[int]bool{16 << 10: true, 16<<10 + 1: false} {
			_, err := healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{Service: letters(size - 3)})
			if (status.Code(err) == codes.NotFound) != accepted {
				t.Errorf("health request of %d bytes: got %.100v, want accepted: %v", size, err, accepted)
			}
		}
	})
}

func TestNumberOfRequestBytes(t *testing.T) {
	need.Long(t)
	virtual.Run(t, func(t *testing.T) {
		m, value := startDefaultMember(t), letters(64<<20-1)
		m.expect("PUT /v1/keys/k", awaitContinue, value, 201, "")
		m.expect("PUT /v1/keys/kk", awaitContinue, value, 413, "REQUEST_TOO_LARGE")
	})
}

func TestNumbersOfJoinRequests(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startDefaultMember(t)
		target := invitation.Target{Cluster: m.node.Status().Cluster, Endpoints: []string{m.addr}}
		// The member checks the expiry after the numbers.
		for _, c := range []struct {
			uses, clockSeconds, status int
			want                       string
		}{
			{16, 0, 401, "expired"}, {17, 0, 400, "token"},
			{1, 599, 401, "expired"}, {1, 601, 409, "clock"}, {1, -599, 401, "expired"}, {1, -601, 409, "clock"},
		} {
			token := invitation.NewToken(target, []string{m.addr}, time.Now().Add(-time.Hour), c.uses)
			body := fmt.Sprintf(`{"token":%q,"name":"n2","unix_time":%d,"root_token_sha256":%q}`,
				token.Encode(), time.Now().Unix()+int64(c.clockSeconds), letters(64))
			m.expect("POST /v1/cluster/join", "", body, c.status, c.want)
		}
		for length, want := range map[int]string{1000: "incomplete or was changed", 1001: "more than 1000 characters"} {
			token := invitation.JoinPrefix + letters(length-len(invitation.JoinPrefix))
			body := fmt.Sprintf(`{"token":%q,"name":"n2","unix_time":%d,"root_token_sha256":%q}`, token, time.Now().Unix(), letters(64))
			m.expect("POST /v1/cluster/join", "", body, 400, want)
		}
	})
}

// Health checks use the real network, so this test does not run in virtual time.
func TestNumbersOfHealthChecks(t *testing.T) {
	t.Parallel()
	target := stalled.Start(t, stalled.Upgrade)
	_, m := startHTTP(t, 1)
	const instance = `{"address":"127.0.0.1","port":1,"check":{"url":%q,"timeout":"50ms","interval":"%dms"}}`
	m[0].expect("PUT /v1/services/s/i", "", fmt.Sprintf(instance, target.URL, 99), 400, "100ms")
	m[0].expect("PUT /v1/services/s/i", "", fmt.Sprintf(instance, target.URL, 100), 200, "")
	m[0].openLines("/v1/services/s?watch&all").await("no response within 50ms")
}
