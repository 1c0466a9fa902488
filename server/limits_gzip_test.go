package server

import (
	"bytes"
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

var (
	withGzip = grpc.UseCompressor(gzip.Name)
	bothWays = &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
)

func dialWithGzip(t *testing.T, s *Server) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(s.Addrs()[0].String(),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(withGzip))
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func TestLargeCompressedMessageNeedsLogin(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		p := newRightsCluster(t).members[0]
		padded := paddedRequest("", 16<<10)
		for _, method := range p.methods() {
			ctx, cancel := context.WithTimeout(t.Context(), callTimeout)
			if err := p.conn.Invoke(ctx, method, padded, new(emptypb.Empty), withGzip); rejectionIn(status.Convert(err).Message()) != nobody {
				t.Errorf("%s: got %v, want %q", method, err, nobody)
			}
			cancel()
		}
		_, err := pb.NewAuthClient(p.conn).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "insider", Password: "sesame"}, withGzip)
		must(t, err)
	})
}

// The memory is enough for one request. Random bytes also need it before they are decompressed.
func TestCompressedRequestsWaitForMemory(t *testing.T) {
	t.Parallel()
	zeros, random := make([]byte, 1<<20), make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random)
	const method = "/etcdserverpb.KV/Put"
	for _, value := range [][]byte{zeros, random} {
		s, store, _ := startBlocking(t, time.Minute)
		conn := dialWithGzip(t, s)
		results := make(chan error, 3)
		for range cap(results) {
			go func() {
				results <- conn.Invoke(t.Context(), method, &pb.PutRequest{Key: []byte("large"), Value: value}, new(pb.PutResponse))
			}()
		}
		for left := int64(cap(results) - 1); left >= 0; left-- {
			<-store.started
			poll.Until(t, "the other requests to wait", func() bool {
				select {
				case <-store.started:
					t.Fatal("two requests run at once")
				default:
				}
				return s.limits.Requests.Waiting()+s.limits.Decompressed.Waiting() == left
			})
			must(t, conn.Invoke(t.Context(), method, &pb.PutRequest{Key: []byte("small")}, new(pb.PutResponse)))
			store.next <- struct{}{}
			must(t, <-results)
		}
		got, err := pb.NewKVClient(conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("large")})
		must(t, err)
		if !bytes.Equal(got.Kvs[0].Value, value) {
			t.Error("the stored value differs")
		}
		awaitRelease(t, s)
	}
}

func awaitRelease(t *testing.T, s *Server) {
	t.Helper()
	poll.Until(t, "the release of the memory", func() bool {
		return s.limits.Decompressed.Used() == 0 && s.limits.Decompressed.Waiting() == 0 && queuedMemory(s) == 0
	})
}

func TestAbandonedCompressedRequests(t *testing.T) {
	t.Parallel()
	for _, method := range []string{"/etcdserverpb.KV/Put", extension.CombinedMethod} {
		s, store, _ := startBlocking(t, time.Minute)
		conn := dialWithGzip(t, s)
		send := func(method string) {
			stream, err := conn.NewStream(t.Context(), bothWays, method)
			must(t, err)
			must(t, stream.SendMsg(&pb.PutRequest{Key: []byte("large"), Value: make([]byte, 1<<20)}))
			must(t, stream.CloseSend())
		}
		send("/etcdserverpb.KV/Put")
		<-store.started
		send(method)
		send(method)
		poll.Until(t, "two requests to wait", func() bool { return s.limits.Decompressed.Waiting() == 2 })
		if queuedMemory(s) == 0 {
			t.Errorf("%s: the waiting requests do not count for their connection", method)
		}
		must(t, conn.Close())
		poll.Until(t, "the waits to end", func() bool { return s.limits.Decompressed.Waiting() == 0 })
		close(store.next)
		awaitRelease(t, s)
	}
}

func TestCompressedWatchHoldsNoMemory(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		node := concordtest.Start(t, 1).Node(0)
		p := newMemberServer(t, node)
		defer func() { must(t, p.end()) }()
		watch, err := pb.NewWatchClient(p.conn).Watch(t.Context(), withGzip)
		must(t, err)
		create := &pb.WatchCreateRequest{Key: []byte("k")}
		must(t, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
		_, err = watch.Recv()
		must(t, err)
		synctest.Wait()
		before := queuedMemory(p.Server)
		for range 300 {
			_, err := kv.Put(t.Context(), node, "k", make([]byte, 4<<10))
			must(t, err)
			_, err = watch.Recv()
			must(t, err)
		}
		synctest.Wait()
		if after := queuedMemory(p.Server); after != before {
			t.Errorf("the connection counts with %d bytes after the client has read all events, want %d", after, before)
		}
	})
}

func TestRefusedCompressedRequests(t *testing.T) {
	t.Parallel()
	s := runServer(t, kvtest.NewModel(kv.Limits{}), leaderCluster{}, Config{Limits: kv.Limits{RequestBytes: 1 << 20}}, func(*Server) {})
	conn := dialWithGzip(t, s)
	const unary = "/etcdserverpb.KV/Put"
	for _, c := range []struct {
		method, compressor string
		size               int
		want               codes.Code
	}{
		{unary, gzip.Name, 1<<20 - 100, codes.OK},
		{unary, gzip.Name, 1 << 20, codes.InvalidArgument},
		{unary, gzip.Name, 1<<20 + messageSlack, codes.ResourceExhausted},
		{unary, "other", 1, codes.Unimplemented}, // TestMain registers it
		{extension.CombinedMethod, gzip.Name, 1 << 20, codes.InvalidArgument},
		{extension.CombinedMethod, gzip.Name, 1<<20 + messageSlack, codes.ResourceExhausted},
		{extension.CombinedMethod, "other", 1, codes.Unimplemented},
	} {
		put := &pb.PutRequest{Key: []byte("k"), Value: make([]byte, c.size)}
		err := conn.Invoke(t.Context(), c.method, put, new(pb.PutResponse), grpc.UseCompressor(c.compressor))
		if status.Code(err) != c.want {
			t.Errorf("%s with %d bytes and %s: got %v, want %v", c.method, c.size, c.compressor, err, c.want)
		}
	}
	awaitRelease(t, s)
}
