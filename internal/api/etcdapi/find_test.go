package etcdapi_test

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/extension"
)

func TestRangeWithFilter(t *testing.T) {
	m := model()
	conn := serve(t, m, leaderID, options{})
	for i := range 20 {
		put(t, m, fmt.Sprintf("svc/%02d", i), fmt.Sprintf(`{"weight":%d}`, i%4))
	}
	put(t, m, "svc/text", "text")
	client := pb.NewKVClient(conn)
	r := &pb.RangeRequest{Key: []byte("svc/"), RangeEnd: []byte("svc0"), Limit: 3}
	extension.Set(r, &extension.ReadRequest{Wanted: true, Where: "weight == 3"})
	resp, err := client.Range(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	if len(resp.Kvs) != 3 || !resp.More || string(resp.Kvs[2].Key) != "svc/11" {
		t.Errorf("got %v, want the first 3 of 5 keys", resp)
	}
	r.Limit = 0
	if resp, err = client.Range(t.Context(), r); err != nil {
		t.Fatal(err)
	}
	x, err := extension.Get[extension.RangeResponse](resp)
	if err != nil || len(resp.Kvs) != 5 || resp.More || !x.GetFiltered() || x.GetScanned() != 21 || x.GetSkipped() != 1 {
		t.Errorf("got %v with %v, want 5 of 21 keys", resp, x)
	}
	extension.Set(r, &extension.ReadRequest{Where: "weight = 3"})
	if _, err := client.Range(t.Context(), r); status.Code(err) != codes.InvalidArgument {
		t.Errorf("invalid filter: %v, want InvalidArgument", err)
	}
	stream, err := client.RangeStream(t.Context(), r)
	if err == nil {
		_, err = stream.Recv()
	}
	if status.Code(err) != codes.InvalidArgument {
		t.Errorf("stream with an invalid filter: %v, want InvalidArgument", err)
	}
}
