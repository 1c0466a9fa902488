package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// settleTime is how long the test's misbehaving clients keep their connections open after their
// last request.
const settleTime = 3 * time.Second

func (b *badClients) settle(ctx context.Context) error {
	defer b.close()
	return cluster.Pause(ctx, settleTime)
}

// sendUnread sends n HTTP requests, each on a new connection, and does not read the responses.
// request returns the method, the path and the body.
func (b *badClients) sendUnread(n int, request func(i int) (method, path, body string)) error {
	for i := range n {
		c, err := b.dial()
		if err != nil {
			return err
		}
		method, path, body := request(i)
		// Ignore errors: the member closes the connection when a limit is reached.
		_, _ = fmt.Fprintf(c, "%s %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n%s", method, path, b.ClientAddr, len(body), body)
	}
	return nil
}

// putEvents writes a 6 MiB value to create a large watch event. It returns the revision of the
// write.
func (b *badClients) putEvents(ctx context.Context) (kv.Revision, error) {
	return b.put(ctx, "event", strings.Repeat("x", 6<<20))
}

// openUnreadStreams opens event streams of the HTTP API with large events, and does not read them.
func (b *badClients) openUnreadStreams(ctx context.Context) error {
	err := b.sendUnread(b.streams, func(i int) (method, path, body string) {
		return "GET", [...]string{"/v1/watch?key=event&prev", "/v1/watch?key=event&changed", "/v1/watch?prefix=big/&initial"}[i%3], ""
	})
	if err != nil {
		return err
	}
	if _, err := b.putEvents(ctx); err != nil {
		return err
	}
	return b.settle(ctx)
}

// openUnreadGatewayWatches writes large values, and opens watches for them through the JSON
// gateway. It never reads the events of these watches.
func (b *badClients) openUnreadGatewayWatches(ctx context.Context) error {
	rev, err := b.putEvents(ctx)
	if err != nil {
		return err
	}
	err = b.sendUnread(b.streams, func(int) (method, path, body string) {
		return "POST", "/v3/watch", fmt.Sprintf(`{"create_request": {"key": "ZXZlbnQ=", "start_revision": %d}}`, rev) // the key event
	})
	if err != nil {
		return err
	}
	return b.settle(ctx)
}

// openUnreadWatches writes large values, and opens gRPC watches that must replay these writes. It
// never reads the events.
func (b *badClients) openUnreadWatches(ctx context.Context) error {
	var first kv.Revision
	for i := range 24 {
		rev, err := b.put(ctx, "history", strings.Repeat("x", 256<<10))
		if err != nil {
			return err
		}
		if i == 0 {
			first = rev
		}
	}
	c, err := grpc.NewClient(b.ClientAddr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(64<<10), grpc.WithStaticConnWindowSize(64<<20))
	if err != nil {
		return err
	}
	b.grpcConns = append(b.grpcConns, c)
	for range b.streams {
		w, err := pb.NewWatchClient(c).Watch(ctx)
		if err != nil {
			return err
		}
		create := &pb.WatchCreateRequest{Key: []byte("history"), StartRevision: int64(first), PrevKv: true}
		if err := w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
			return err
		}
	}
	return b.settle(ctx)
}

// longCondition returns a watch condition that contains regular expressions of the maximum size.
// Each i gives a different condition.
func longCondition(i int) string {
	return fmt.Sprintf("version == %d", i) + strings.Repeat(` || raw matches "\\d{400}"`, 4)
}

// openExpensiveWatches opens watches that use much server memory, because they have long filter
// expressions or many key ranges.
func (b *badClients) openExpensiveWatches(ctx context.Context) error {
	var ranges strings.Builder
	for i := range 64 {
		fmt.Fprintf(&ranges, "&key=%d/%s", i, strings.Repeat("k", 900))
	}
	err := b.sendUnread(5*b.streams, func(i int) (method, path, body string) {
		if i%5 == 0 {
			return "GET", "/v1/watch?key=none&where=" + url.QueryEscape(longCondition(i)), ""
		}
		return "GET", "/v1/watch?key=none" + ranges.String()[:ranges.Len()-1000], ""
	})
	if err != nil {
		return err
	}
	if err := b.settle(ctx); err != nil {
		return err
	}
	c, err := client.New(client.Config{Endpoints: []string{b.ClientAddr}, Timeout: timeout})
	if err != nil {
		return err
	}
	defer c.Close()
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	opened := 0
	for ; opened < b.streams; opened++ {
		started := make(chan error, 1)
		go func() {
			for _, err := range c.WatchFiltered(watching, client.FilteredWatch{WatchRequest: kv.WatchRequest{Key: []byte("none")}, Where: longCondition(opened)}) {
				select {
				case started <- err:
				default:
				}
			}
		}()
		select {
		case err = <-started:
		case <-time.After(settleTime): // the client repeats a rejected watch
			err = context.DeadlineExceeded
		}
		if err != nil {
			break
		}
	}
	fmt.Printf("  the member accepted %d of %d gRPC watches with long conditions: %v\n", opened, b.streams, err)
	return nil
}

// waitForLock lets many HTTP requests wait for the same lock.
func (b *badClients) waitForLock(ctx context.Context) error {
	err := b.sendUnread(b.waiters, func(int) (method, path, body string) { return "POST", "/v1/locks/busy?wait=1m&ttl=1m", "" })
	if err != nil {
		return err
	}
	defer b.close()
	if err := cluster.Pause(ctx, settleTime); err != nil {
		return err
	}
	return errors.Join(b.writeAsNewClient(ctx), b.requestAtOnce(ctx, b.readers, served, "GET", "/v1/locks", ""))
}

// blockManyWatches opens many watches of one key on one stream. The client stops reading, and then
// the key changes.
func (b *badClients) blockManyWatches(ctx context.Context) error {
	w, err := b.openWatchStream(ctx)
	if err != nil {
		return err
	}
	const watches = 80_000
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("blocked")}}
	go func() {
		for i := 0; i < watches && w.Send(&pb.WatchRequest{RequestUnion: create}) == nil; i++ {
		}
	}()
	for range watches {
		if _, err := w.Recv(); err != nil {
			return err
		}
	}
	if _, err := b.put(ctx, "blocked", strings.Repeat("x", 1<<10)); err != nil {
		return err
	}
	return b.settle(ctx)
}
