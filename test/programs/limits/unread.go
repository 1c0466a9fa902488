package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	reflection "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
)

// leaveResponsesUnread sends small requests on many streams, and does not read the responses.
func (b *badClients) leaveResponsesUnread(ctx context.Context) error {
	progress := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: new(pb.WatchProgressRequest)}}
	rejected := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{StartRevision: -1}}}
	for _, flood := range []struct {
		method  string
		request any
	}{
		{"/etcdserverpb.Lease/LeaseKeepAlive", &pb.LeaseKeepAliveRequest{ID: 1}},
		{"/etcdserverpb.Watch/Watch", progress},
		{"/etcdserverpb.Watch/Watch", rejected},
		{extension.CombinedMethod, combinedReads},
		{"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", &reflection.ServerReflectionRequest{
			MessageRequest: &reflection.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: "etcdserverpb.KV"},
		}},
	} {
		if err := b.flood(ctx, flood.method, flood.request); err != nil {
			return err
		}
	}
	return nil
}

// combinedReads returns one gRPC stream message that contains many small Range requests. n is the
// position of the message in the stream, and keeps the requests' IDs unique.
func combinedReads(n uint64) any {
	var batch extension.Batch
	read, _ := proto.Marshal(&pb.RangeRequest{Key: []byte("none"), Serializable: true})
	for call := n * extension.MaxBatchBytes; batch.HasRoom(len(read)); call++ {
		batch = batch.Append(extension.Item{Call: call, Kind: extension.KindRange, Data: read})
	}
	return batch.Message()
}

// leaveGatewayResponsesUnread is like leaveResponsesUnread for the streams of the JSON gateway.
func (b *badClients) leaveGatewayResponsesUnread(context.Context) error {
	for _, flood := range []struct{ path, request string }{
		{"/v3/lease/keepalive", `{"ID":1}`},
		{"/v3/watch", `{"create_request":{"start_revision":-1}}`},
	} {
		requests := strings.Repeat(flood.request, 100)
		chunk := fmt.Appendf(nil, "%x\r\n%s\r\n", len(requests), requests)
		var senders sync.WaitGroup
		for range b.streams {
			c, err := b.dial()
			if err != nil {
				return err
			}
			senders.Go(func() {
				err := c.SetWriteDeadline(time.Now().Add(floodTime))
				if err == nil {
					_, err = fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: %s\r\nTransfer-Encoding: chunked\r\n\r\n", flood.path, b.ClientAddr)
				}
				for err == nil { // until the deadline, or until the member closes the connection
					_, err = c.Write(chunk)
				}
			})
		}
		senders.Wait()
		b.close()
	}
	return nil
}

// floodTime is how long a flood lasts.
const floodTime = 10 * time.Second

// flood repeats a request on each of many streams until flow control blocks the stream, or the
// member closes it.
func (b *badClients) flood(ctx context.Context, method string, request any) error {
	c, err := grpc.NewClient(b.ClientAddr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(64<<10), grpc.WithStaticConnWindowSize(64<<20))
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, floodTime)
	defer cancel()
	var senders sync.WaitGroup
	for range b.streams {
		senders.Go(func() {
			s, err := c.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
			for n := uint64(0); err == nil; n++ {
				if numbered, ok := request.(func(uint64) any); ok {
					err = s.SendMsg(numbered(n))
				} else {
					err = s.SendMsg(request)
				}
			}
		})
	}
	senders.Wait()
	return nil
}
