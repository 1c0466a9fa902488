package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// timeout limits how long the member may take to reach an expected state.
const timeout = 2 * time.Minute

// badClients contains the connections of the misbehaving clients.
type badClients struct {
	*member
	options
	conns       []net.Conn
	grpcConns   []*grpc.ClientConn
	watches     []pb.Watch_WatchClient
	stepKeys    []kv.Op // deletes of the keys of the current step
	maxResident int64   // highest measured memory of the member in bytes
}

func (b *badClients) close() {
	for _, c := range b.conns {
		_ = c.Close() // ignore the error: the member has already closed many of the connections
	}
	for _, c := range b.grpcConns {
		_ = c.Close() // ignore the error: the member may have closed the connection
	}
	b.conns, b.grpcConns, b.watches = nil, nil, nil
}

func (b *badClients) dial() (net.Conn, error) {
	c, err := net.DialTimeout("tcp", b.ClientAddr, 30*time.Second)
	if err == nil {
		b.conns = append(b.conns, c)
	}
	return c, err
}

// dialHTTP2 opens a connection and sends the first messages of HTTP/2.
func (b *badClients) dialHTTP2() (net.Conn, *http2.Framer, error) {
	c, err := b.dial()
	if err != nil {
		return nil, nil, err
	}
	f := http2.NewFramer(c, nil)
	_, err = io.WriteString(c, http2.ClientPreface)
	return c, f, errors.Join(err, f.WriteSettings())
}

// openIdle opens HTTP/2 connections and sends no requests on them.
func (b *badClients) openIdle(ctx context.Context) error {
	for range b.idle {
		if _, _, err := b.dialHTTP2(); err != nil {
			return err
		}
	}
	return nil
}

// openWatches opens watches and reads only the first response of each.
func (b *badClients) openWatches(ctx context.Context) error {
	for range 10 {
		c, err := grpc.NewClient(b.ClientAddr, grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithStaticStreamWindowSize(64<<10), grpc.WithStaticConnWindowSize(64<<20))
		if err != nil {
			return err
		}
		b.grpcConns = append(b.grpcConns, c)
	}
	for i := range b.watchers {
		w, err := pb.NewWatchClient(b.grpcConns[i%len(b.grpcConns)]).Watch(ctx)
		if err != nil {
			return err
		}
		create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("hot")}}
		if err := w.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
			return err
		}
		if _, err := w.Recv(); err != nil {
			return err
		}
		b.watches = append(b.watches, w)
	}
	return nil
}

// checkWatchesEnded returns an error unless each unread watch has ended with kv.ErrSlowReader.
func (b *badClients) checkWatchesEnded(ctx context.Context) error {
	if err := cluster.Pause(ctx, 2*slowReaderTimeout); err != nil {
		return err
	}
	for i, w := range b.watches {
		var err error
		for err == nil { // read the events that the member sent before the end
			_, err = w.Recv()
		}
		if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), kv.ErrSlowReader.Message) {
			return fmt.Errorf("watch %d ended with error %w, want Unavailable: %s", i, err, kv.ErrSlowReader.Message)
		}
	}
	return nil
}

// sendSlowHeaders opens connections that send nothing, and the same number that send one byte of a
// header per second. It waits until the member has closed all of them.
func (b *badClients) sendSlowHeaders(ctx context.Context) error {
	var group errgroup.Group
	var longest atomic.Int64
	for i := range 2 * b.slow {
		c, err := b.dial()
		if err != nil {
			return err
		}
		start := time.Now()
		if err := c.SetReadDeadline(start.Add(time.Minute)); err != nil {
			return err
		}
		if i%2 == 0 {
			go sendSlowly(ctx, c, "GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Slow: "+strings.Repeat("x", 100))
		}
		group.Go(func() error {
			_, err := io.Copy(io.Discard, c)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				return errors.New("the member did not close a slow connection within one minute")
			}
			storeMax(&longest, int64(time.Since(start)))
			return nil
		})
	}
	err := group.Wait()
	fmt.Printf("  the member closed %d slow connections after at most %v\n", 2*b.slow, time.Duration(longest.Load()).Round(time.Millisecond))
	return err
}

// sendSlowly sends one byte per second until the connection is closed or ctx ends.
func sendSlowly(ctx context.Context, c net.Conn, text string) {
	for _, b := range []byte(text) {
		if _, err := c.Write([]byte{b}); err != nil || cluster.Pause(ctx, time.Second) != nil {
			return
		}
	}
}

// sendIncompleteMessages sends the first part of gRPC messages, on many streams of many
// connections.
func (b *badClients) sendIncompleteMessages(ctx context.Context) error {
	var headers strings.Builder
	enc := hpack.NewEncoder(&headers)
	for _, f := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", "/etcdserverpb.KV/Put"}, {":authority", "x"}, {"content-type", "application/grpc"}, {"te", "trailers"}} {
		if err := enc.WriteField(hpack.HeaderField{Name: f[0], Value: f[1], Sensitive: true}); err != nil {
			return err
		}
	}
	sent := 0
	for range b.incomplete {
		c, f, err := b.dialHTTP2()
		if err != nil {
			return err
		}
		if err := c.SetWriteDeadline(time.Now().Add(10 * time.Second)); err != nil {
			return err
		}
		go func() { _, _ = io.Copy(io.Discard, c) }() // until the connection is closed
		sent += sendIncomplete(f, []byte(headers.String()))
	}
	var closed int
	err := cluster.Retry(ctx, timeout, func(context.Context) (err error) {
		closed, err = b.metric(`concord_limit_hits_total{limit="arriving"}`)
		return err
	})
	fmt.Printf("  %d MiB of incomplete messages were sent, and the member closed %d connections\n", sent>>20, closed)
	return err
}

// sendIncomplete starts a large gRPC message on each of 16 streams, but never finishes these
// messages. It returns the number of bytes sent.
func sendIncomplete(f *http2.Framer, headers []byte) (sent int) {
	data := make([]byte, 16<<10)
	for id := uint32(1); id < 32; id += 2 {
		err := errors.Join(f.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: headers, EndHeaders: true}),
			f.WriteData(id, false, []byte{0, 0, 16, 0, 0})) // not compressed, length 1 MiB
		for i := 0; i < 15 && err == nil; i++ {
			if err = f.WriteData(id, false, data); err == nil {
				sent += len(data)
			}
		}
		if err != nil {
			return sent
		}
	}
	return sent
}

// waitForUsage waits until the member uses about as many sockets and goroutines as before the test.
func (b *badClients) waitForUsage(ctx context.Context, before usage, w *writers) error {
	start := time.Now()
	var u usage
	err := cluster.Retry(ctx, timeout, func(context.Context) (err error) {
		if u, err = b.usage(); err == nil && (u.sockets > before.sockets+2 || u.goroutines > before.goroutines+50) {
			err = fmt.Errorf("the member still uses more resources than before the test: %v, want about %v", u, before)
		}
		return err
	})
	if err != nil {
		return err
	}
	fmt.Printf("after: %v; %v; %s\n", time.Since(start).Round(100*time.Millisecond), u, w.summary())
	return w.check()
}
