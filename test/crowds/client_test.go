package crowds

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/internal/api/wire"
)

// client is one program. It opens its connections when it first needs them.
type client struct {
	server *server
	number int
	link   *link // nil for the full speed of the loopback device
	grpc   func() *grpc.ClientConn
	web    *http.Transport
	dials  atomic.Int64
}

func (s *server) newClient(over *link) *client {
	c := &client{server: s, link: over}
	c.web = &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return c.dial(ctx, addr) }}
	s.t.Cleanup(c.web.CloseIdleConnections)
	c.grpc = sync.OnceValue(func() *grpc.ClientConn { return c.connect(s.Members[0].ClientAddr) })
	return c
}

func (c *client) connect(addr string) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+addr,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithPerRPCCredentials(token(c.server.token)),
		grpc.WithContextDialer(c.dial), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	if err != nil {
		panic(err) // the options are constant
	}
	c.server.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func (c *client) dial(ctx context.Context, addr string) (net.Conn, error) {
	c.dials.Add(1)
	if c.link == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	conn, err := (&net.Dialer{Control: likeEthernet}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return linkConn{conn, c.link}, nil
}

func (c *client) kv() pb.KVClient { return pb.NewKVClient(c.grpc()) }

// token is the credentials of gRPC calls. An empty one sends none.
type token string

func (t token) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	if t == "" {
		return nil, nil
	}
	return map[string]string{"token": string(t)}, nil
}

func (token) RequireTransportSecurity() bool { return false }

// isRefusal reports whether err says that nothing was done, and that the client should try again.
func isRefusal(err error) bool {
	return errors.Is(rpctypes.Error(err), rpctypes.ErrTooManyRequests)
}

// untilAdmitted repeats a call while the server refuses it.
func untilAdmitted(refusals *atomic.Int64, call func() error) error {
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, 2*time.Second) {
		if err := call(); !isRefusal(err) {
			return err
		}
		refusals.Add(1)
		time.Sleep(pause)
	}
}

// open sends an HTTP request, and returns the body of a successful response.
func (c *client) open(ctx context.Context, method, path string, body []byte) (io.ReadCloser, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+c.server.Members[0].ClientAddr+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set(wire.CookieHeader, "true")
	if c.server.token != "" {
		r.Header.Set("Authorization", c.server.token)
	}
	resp, err := c.web.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode < http.StatusMultipleChoices {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body) // the status is the error
	var failure struct{ Reason, Outcome, Message string }
	_ = json.Unmarshal(text, &failure) // other texts are no refusal
	refusedByAPI := failure.Reason == "OVERLOADED" && failure.Outcome == wire.OutcomeNone
	refusedByGateway := failure.Message == rpctypes.ErrTooManyRequests.Error()
	if resp.StatusCode == http.StatusTooManyRequests && (refusedByAPI || refusedByGateway) {
		return nil, rpctypes.ErrGRPCRequestTooManyRequests
	}
	return nil, fmt.Errorf("%s: %.300s", resp.Status, text)
}

// request sends an HTTP request, and checks that its response has at least the given size.
func (c *client) request(ctx context.Context, method, path string, body []byte, least int) error {
	response, err := c.open(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer response.Close()
	n, err := io.Copy(io.Discard, response)
	return atLeast(int(n), least, err)
}

type object = map[string]any

func encode(o object) []byte {
	text, err := json.Marshal(o)
	if err != nil {
		panic(err) // the objects contain only texts, bytes and numbers
	}
	return text
}

func (c *client) post(ctx context.Context, path string, body object, least int) error {
	return c.request(ctx, http.MethodPost, path, encode(body), least)
}

// atLeast returns err, or an error if a response is incomplete.
func atLeast(size, least int, err error) error {
	if err == nil && size < least {
		return fmt.Errorf("the response has %d bytes, want at least %d", size, least)
	}
	return err
}
