// Package bystander is a light client that uses a member while a test loads it. The member may let
// this client wait, but must refuse none of its calls.
package bystander

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	// patience is how long one step may wait.
	patience = 2 * time.Minute
	// pause is the time between two rounds over one protocol.
	pause = 500 * time.Millisecond
	// writeBytes is the size of the value that a bystander writes, unless it is small.
	writeBytes = 100_000
)

// Config describes a bystander.
type Config struct {
	// Member is the client address of a member without TLS.
	Member string
	// From is the loopback address from which the bystander connects.
	From string
	// Token is empty while authentication is off.
	Token string
	// User and Password are for logins, which an empty User omits.
	User, Password string
	// Small limits the bystander to small calls and renewals. That is all that a member promises to
	// a client with the credentials of the load.
	Small bool
}

// A step is one thing that the bystander does. The first step grants the lease, and the last
// revokes it, which also releases the lock.
type step struct {
	name    string
	isSmall bool
	do      func(ctx context.Context, lease int64) error
}

type bystander struct {
	Config
	t     *testing.T
	conn  *grpc.ClientConn
	web   *http.Transport
	value []byte
}

// Start starts a bystander that repeats its steps over gRPC, the JSON gateway and the HTTP API.
// Each step that fails is an error of the test. stop waits until the current rounds are complete.
func Start(t *testing.T, cfg Config) (stop func()) {
	t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(cfg.From)}}
	dial := func(ctx context.Context, addr string) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", addr) }
	conn, err := grpc.NewClient("passthrough:///"+cfg.Member,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial))
	if err != nil {
		t.Fatal(err)
	}
	b := &bystander{Config: cfg, t: t, conn: conn, value: make([]byte, writeBytes)}
	b.web = &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}
	if cfg.Small {
		b.value = []byte("small")
	}
	stopped := make(chan struct{})
	var running sync.WaitGroup
	for protocol, steps := range map[string][]step{"gRPC": b.grpcSteps(), "gateway": b.gatewaySteps(), "HTTP": b.httpSteps()} {
		running.Go(func() { b.repeat(protocol, steps, stopped) })
	}
	stop = sync.OnceFunc(func() {
		close(stopped)
		running.Wait()
		_ = conn.Close()
	})
	t.Cleanup(stop)
	return stop
}

// repeat runs rounds until one fails or stopped is closed.
func (b *bystander) repeat(protocol string, steps []step, stopped <-chan struct{}) {
	for {
		if err := b.round(steps); err != nil {
			b.t.Errorf("the bystander at %s over %s: %v", b.From, protocol, err)
			return
		}
		select {
		case <-stopped:
			return
		case <-time.After(pause):
		}
	}
}

func (b *bystander) round(steps []step) error {
	lease := 1<<32 + rand.Int64N(1<<60)
	for _, s := range steps {
		isOmitted := b.Small && !s.isSmall || s.name == login && b.User == ""
		if isOmitted {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		err := s.do(ctx, lease)
		cancel()
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}
