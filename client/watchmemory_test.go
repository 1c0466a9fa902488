package client_test

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/need"
)

// The watches of one stream need more memory than the member has for events. A progress response
// waits for a watch that catches up, and new events of the other watches wait for this response.
// The test is not parallel, because the memory limit applies to the whole process.
func TestProgressRequestDoesNotBlockWatchesThatNeedMemory(t *testing.T) {
	need.Long(t)
	const hotWatches, oldValues, size = 200, 30, 1 << 20
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	n, err := concord.Open(ctx, t.TempDir(), concord.MemoryLimit(512<<20))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	addr, stop := serveCluster(t, n, n, server.Config{})
	defer stop()
	for range oldValues {
		if _, err := kv.Put(ctx, n, "old", make([]byte, size)); err != nil {
			t.Fatal(err)
		}
	}
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	create := func(key string, start int64) {
		r := &pb.WatchCreateRequest{Key: []byte(key), StartRevision: start}
		if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}); err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Recv(); err != nil {
			t.Fatal(err)
		}
	}
	for range hotWatches {
		create("hot", 0)
	}
	create("old", 1) // this watch has to catch up
	progress := &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: progress}); err != nil {
		t.Fatal(err)
	}
	events, written, answered := 0, false, false
	for events < hotWatches+oldValues || !answered {
		if events >= 3 && !written { // the server has had time to handle the request
			if _, err := kv.Put(ctx, n, "hot", make([]byte, size)); err != nil {
				t.Fatal(err)
			}
			written = true
		}
		r, err := stream.Recv()
		if err != nil {
			t.Fatalf("after %d of %d events: %v", events, hotWatches+oldValues, err)
		}
		events += len(r.Events)
		answered = answered || len(r.Events) == 0
	}
}
