package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

// discardingClient returns an HTTP client that sends gRPC calls without TLS. It can discard a
// response piece by piece, whereas a gRPC client must hold the complete response in memory.
func discardingClient() *http.Client {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Client{Transport: &http.Transport{
		Protocols: protocols, HTTP2: &http.HTTP2Config{SendPingTimeout: 10 * time.Second},
	}}
}

// call sends a gRPC call and discards the response. It returns the size of the response and
// the gRPC status.
func call(ctx context.Context, addr, method string, m proto.Message) (size int64, status string, err error) {
	data, err := proto.Marshal(m)
	if err != nil {
		return 0, "", err
	}
	body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(data))), data...)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr+method, bytes.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	req.Header.Set("Content-Type", "application/grpc")
	req.Header.Set("Te", "trailers")
	req.Close = true // CloseIdleConnections is not enough: the connection may not be idle yet when the response has arrived
	c := discardingClient()
	defer c.CloseIdleConnections()
	resp, err := c.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	size, err = io.Copy(io.Discard, resp.Body)
	status = resp.Trailer.Get("Grpc-Status") + resp.Header.Get("Grpc-Status")
	if status != "0" {
		status += " " + resp.Trailer.Get("Grpc-Message") + resp.Header.Get("Grpc-Message")
	}
	return size, status, err
}

// fillKeys writes b.data MiB of data to keys with the prefix "big/".
func (b *badClients) fillKeys(ctx context.Context) error {
	c, err := client.New(client.Config{Endpoints: []string{b.ClientAddr}, Timeout: timeout})
	if err != nil {
		return err
	}
	defer c.Close()
	value := make([]byte, 64<<10)
	var group errgroup.Group
	group.SetLimit(8)
	for i := range b.data << 20 / len(value) {
		group.Go(func() error {
			_, err := kv.Put(ctx, c, fmt.Sprintf("big/%07d", i), value)
			return err
		})
	}
	return group.Wait()
}

// The statuses that a step can expect, of gRPC or of HTTP.
var (
	served           = regexp.MustCompile(`^(0|200)$`)
	invalid          = regexp.MustCompile(`^(3|400) `)
	servedOrTooLarge = regexp.MustCompile(`^(0|200)$|^(8|429) .*too large for the memory limit`)
)

// A read sends one request. It returns the size and the status of the response.
type read func(ctx context.Context) (size int64, status string, err error)

// readAtOnce calls f concurrently for each of n clients, and prints the results. A full queue may
// refuse some clients. But at least one needs the status want, or the step has tested nothing.
func (b *badClients) readAtOnce(ctx context.Context, n int, want *regexp.Regexp, f read) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	results := make(chan string, n)
	var hasWanted atomic.Bool
	for range n {
		go func() {
			size, status, err := f(ctx)
			if err != nil {
				status = err.Error()
			}
			if want.MatchString(status) {
				hasWanted.Store(true)
			}
			results <- fmt.Sprintf("%d MiB, status %s", size>>20, status)
		}()
	}
	count := map[string]int{}
	for range n {
		select {
		case r := <-results:
			count[r]++
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	for r, n := range count {
		fmt.Printf("  %d clients received %s\n", n, r)
	}
	if !hasWanted.Load() {
		return fmt.Errorf("no client has received a status that matches %s", want)
	}
	return nil
}

// readRanges reads all keys with many clients at once.
func (b *badClients) readRanges(ctx context.Context) error {
	all := &pb.RangeRequest{Key: []byte("big/"), RangeEnd: []byte("big0")}
	return b.readAtOnce(ctx, b.readers, served, func(ctx context.Context) (int64, string, error) {
		return call(ctx, b.ClientAddr, "/etcdserverpb.KV/Range", all)
	})
}

// readTransactions sends transactions that each contain 20 range reads of the prefix "big/".
func (b *badClients) readTransactions(ctx context.Context) error {
	r := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("big/"), RangeEnd: []byte("big0")}}}
	txn := &pb.TxnRequest{}
	for range 20 {
		txn.Success = append(txn.Success, r)
	}
	return b.readAtOnce(ctx, b.readers/2, servedOrTooLarge, func(ctx context.Context) (int64, string, error) {
		return call(ctx, b.ClientAddr, "/etcdserverpb.KV/Txn", txn)
	})
}

// readSnapshots requests snapshots in the format of etcd.
func (b *badClients) readSnapshots(ctx context.Context) error {
	return b.readAtOnce(ctx, b.readers/4, served, func(ctx context.Context) (int64, string, error) {
		return call(ctx, b.ClientAddr, "/etcdserverpb.Maintenance/Snapshot", &pb.SnapshotRequest{})
	})
}

// openWatchStream opens a stream for watches on a new connection.
func (b *badClients) openWatchStream(ctx context.Context) (pb.Watch_WatchClient, error) {
	c, err := grpc.NewClient(b.ClientAddr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
	if err != nil {
		return nil, err
	}
	b.grpcConns = append(b.grpcConns, c)
	return pb.NewWatchClient(c).Watch(ctx)
}

// openManyWatches creates watches on one stream until the member rejects one.
func (b *badClients) openManyWatches(ctx context.Context) error {
	w, err := b.openWatchStream(ctx)
	if err != nil {
		return err
	}
	go func() {
		for i := range b.manyWatches {
			create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: fmt.Appendf(nil, "w/%d", i)}}
			if w.Send(&pb.WatchRequest{RequestUnion: create}) != nil {
				return
			}
		}
	}()
	created, rejected, reason := 0, 0, ""
	for created+rejected < b.manyWatches {
		r, err := w.Recv()
		if err != nil {
			reason = err.Error()
			break
		}
		if r.Created { // the member also sends this response for a watch that it rejects
			created++
		}
		if r.Canceled {
			rejected++
			reason = r.CancelReason
		}
	}
	fmt.Printf("  the member accepted %d of %d watches on one stream: %s\n", created-rejected, b.manyWatches, reason)
	return nil
}

// listLeases grants leases, and lists all of them with many clients at once.
func (b *badClients) listLeases(ctx context.Context) error {
	c, err := grpc.NewClient(b.ClientAddr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer c.Close()
	var group errgroup.Group
	group.SetLimit(64)
	for range b.leases {
		group.Go(func() error {
			_, err := pb.NewLeaseClient(c).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return b.readAtOnce(ctx, b.readers, served, func(ctx context.Context) (int64, string, error) {
		return call(ctx, b.ClientAddr, "/etcdserverpb.Lease/LeaseLeases", &pb.LeaseLeasesRequest{})
	})
}
