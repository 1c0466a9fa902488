package client

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/concord-kv/concord/kv"
)

// A timeout during the last try must not replace the more useful reason of an earlier one.
func TestNotSentRetainsTheReason(t *testing.T) {
	e, err := new(Client).newEndpoint("a:1", new(Config{}.withDefaults()), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer e.close()
	for _, c := range []struct {
		err  error
		want string
	}{
		{kv.ErrTimeout, "a:1: no connection before the timeout"},
		{kv.Errorf(kv.Unavailable, "tls: certificate required"), "a:1: tls: certificate required"},
		{kv.ErrTimeout, "a:1: tls: certificate required"},
	} {
		if got := e.notSent(c.err); !strings.HasSuffix(got.Error(), c.want) {
			t.Errorf("error %q, want the suffix %q", got, c.want)
		}
	}
}

func TestConnectTimeout(t *testing.T) {
	t.Parallel()
	c, err := New(Config{Endpoints: []string{"127.0.0.1:1"}, ConnectTimeout: 50 * time.Millisecond, Timeout: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := kv.Get(t.Context(), c, "k", kv.Strong); kv.CodeOf(err) != kv.Unavailable || !strings.Contains(err.Error(), "refused") {
		t.Errorf("got the error %v, want a refused connection", err)
	}
}

// gRPC returns a bare io.EOF if it repeats a call after a GOAWAY, and the next server rejects the
// call before its request is sent.
func TestEOFIsALostConnection(t *testing.T) {
	t.Parallel()
	c, err := New(Config{Endpoints: []string{"127.0.0.1:1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for policy, want := range map[retryPolicy]error{readOnly: nil, neverRetry: kv.ErrUnavailable} {
		results := []error{io.EOF, nil}
		_, err := call(t.Context(), c, policy, func(_ context.Context, _ *connection, opts ...grpc.CallOption) (_ struct{}, err error) {
			opts[0].(grpc.PeerCallOption).PeerAddr.Addr = new(net.TCPAddr)
			err, results = results[0], results[1:]
			return struct{}{}, err
		})
		if !errors.Is(err, want) {
			t.Errorf("policy %d: got %v, want %v", policy, err, want)
		}
	}
}
