package server

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/text/encoding/unicode"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/server/limits"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// pacedBody is a request body that arrives evenly over a total time.
type pacedBody struct {
	text  *strings.Reader
	total time.Duration
}

func (b *pacedBody) Size() int64 { return b.text.Size() }

func (b *pacedBody) Read(p []byte) (int, error) {
	n, err := b.text.Read(p[:min(len(p), 4<<10)])
	time.Sleep(b.total * time.Duration(n) / time.Duration(b.Size()))
	return n, err
}

func TestTimeToReceiveABody(t *testing.T) {
	serveVirtually(t, func(t *testing.T, p *memberServer) {
		for _, route := range []struct{ method, path, body string }{
			{http.MethodPut, "/v1/keys/a", "{}"},
			{http.MethodPatch, "/v1/keys/b", "{}"},
			{http.MethodPost, "/v1/txn", `{"then":[{"put":"a","value":"1"}]}`},
			{http.MethodPost, "/v3/kv/put", `{"key":"YQ=="}`},
		} {
			for size, limit := range map[int]time.Duration{8 << 10: 30 * time.Second, 640 << 10: 40 * time.Second} {
				for _, total := range []time.Duration{limit - time.Second, limit + time.Second} {
					body := &pacedBody{strings.NewReader(strings.Repeat(" ", size) + route.body), total}
					status, text := p.exchange(t.Context(), route.method, route.path, body)
					if accepted := status == http.StatusOK || status == http.StatusCreated; accepted != (total < limit) {
						t.Errorf("%s, %d bytes in %v: %d %s", route.path, size, total, status, text)
					}
				}
			}
		}
		time.Sleep(time.Minute) // the client's last reads of the bodies end
	})
}

func TestElementsOfJSONBodies(t *testing.T) {
	t.Parallel()
	node, err := concord.Open(t.Context(), t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, node.Close()) })
	const most = 1000
	s := runServer(t, node, node, Config{}, func(s *Server) { s.limits.Results = limits.NewPool(most * 768) })
	p := webClientOf(s)
	for _, c := range []struct {
		path, start string
		utf16       bool
	}{
		{"/v1/txn", `{"then":`, false},
		{"/v1/txn", `{"if":[{"key":"•","exists":true}],"then":`, true}, // • has the byte of a quote
		{"/v1/cluster/schemas/check", `{"writes":`, false},
		{"/v3/kv/txn", `{"compare":`, false},
	} {
		for _, elements := range []int{most - 5, most + 1} {
			body := c.start + "[{}" + strings.Repeat(",{}", elements-1) + "]}"
			if c.utf16 {
				body, err = unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(body)
				must(t, err)
			}
			status, text := p.exchange(t.Context(), http.MethodPost, c.path, strings.NewReader(body))
			if status == 0 || strings.Contains(text, "too many elements") != (elements > most) {
				t.Errorf("%s %s with %d elements: %d %.200s", c.path, c.start, elements, status, text)
			}
		}
	}
}

func TestDepthOfRequests(t *testing.T) {
	serveVirtually(t, func(t *testing.T, p *memberServer) {
		for depth, want := range map[int]int{128: http.StatusCreated, 129: http.StatusBadRequest} {
			body := `{"a":` + strings.Repeat("[", depth-1) + strings.Repeat("]", depth-1) + "}"
			if status, text := p.exchange(t.Context(), http.MethodPatch, "/v1/keys/a", strings.NewReader(body)); status != want {
				t.Errorf("a patch of %d levels: %d %s", depth, status, text)
			}
		}
		for depth, want := range map[int]int{128: http.StatusOK, 129: http.StatusBadRequest} {
			body := `{"key":"YQ==","unknown":` + strings.Repeat("[", depth-1) + strings.Repeat("]", depth-1) + "}"
			if status, text := p.exchange(t.Context(), http.MethodPost, "/v3/kv/range", strings.NewReader(body)); status != want {
				t.Errorf("a gateway request of %d levels: %d %s", depth, status, text)
			}
		}
		for _, depth := range []int{127, 129} {
			txn := new(pb.TxnRequest)
			for range depth / 2 {
				txn = &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}}}
			}
			_, err := pb.NewKVClient(p.conn).Txn(t.Context(), txn)
			if err == nil || strings.Contains(err.Error(), "recursion depth") != (depth > 128) {
				t.Errorf("a gRPC request of %d levels: %v", depth, err)
			}
		}
	})
}

func TestLargeMessageOfGatewayStreamNeedsCredentials(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		p := newRightsCluster(t).members[0]
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		body, client := io.Pipe()
		defer context.AfterFunc(ctx, func() { _ = client.Close() })()
		defer client.Close()
		go io.WriteString(client, `{"unknown":"`+strings.Repeat("a", 65<<10))
		if _, text := p.exchange(ctx, http.MethodPost, "/v3/watch", body); !strings.Contains(text, "user name is empty") {
			t.Errorf("got %q, want a refusal before the end of the message", text)
		}
	})
}

func TestUnfinishedBodyHoldsNoElements(t *testing.T) {
	serveVirtually(t, func(t *testing.T, p *memberServer) {
		txn := `{"unknown":[` + strings.Repeat("0,", 30_000) + "0]}"
		rest, client := io.Pipe()
		defer client.Close()
		go p.exchange(t.Context(), http.MethodPost, "/v3/kv/txn", io.MultiReader(strings.NewReader(txn), rest))
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if status, text := p.exchange(ctx, http.MethodPost, "/v3/kv/txn", strings.NewReader(txn)); status != http.StatusOK {
			t.Errorf("another transaction: %d %s", status, text)
		}
	})
}
