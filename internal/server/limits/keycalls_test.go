package limits

import (
	"errors"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/concord-kv/concord/observe"
)

func TestWaitingWritesCountWithTheirMemory(t *testing.T) {
	const budget = 48 << 20
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k")}}}
	many := &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{put}, 128)}
	nested := &pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: many}}}}
	for name, c := range map[string]struct {
		request     any
		least, most int
	}{
		"small put":       {put.GetRequestPut(), 1024, 1024},
		"put of 4 KB":     {&pb.PutRequest{Value: make([]byte, 4000)}, 1024, 1024},
		"put of 60 KB":    {&pb.PutRequest{Value: make([]byte, 60_000)}, 100, 120},
		"large put":       {&pb.PutRequest{Value: make([]byte, 1<<20)}, 1024, 1024},
		"most operations": {&pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{put}, 10_000)}, 3, 4},
		"many operations": {many, 200, 300},
		"nested":          {nested, 200, 300},
	} {
		l := &Limits{open: newConnTable(), Report: func(observe.Limit) {}}
		l.open.budget.Store(budget)
		var ends []func()
		admitted := 0
		var err error
		for err == nil {
			if err = l.BeginKeyCall(nil); err != nil {
				break
			}
			decode, release := l.countWrite(func(any) error { return nil })
			ends = append(ends, release, l.EndKeyCall)
			if err = decode(c.request); err == nil {
				admitted++
			}
		}
		if admitted < c.least || admitted > c.most || !errors.Is(rpctypes.Error(err), rpctypes.ErrTooManyRequests) {
			t.Errorf("%s: got %d calls and then %v, want %d to %d and a refusal", name, admitted, err, c.least, c.most)
		}
		if admitted < 1024 {
			if l.CheckWrite(smallRequest) != nil || l.CheckWrite(smallRequest+1) == nil {
				t.Errorf("%s: want a refusal before the decoding only above %d bytes", name, smallRequest)
			}
			if err := l.BeginKeyCall(nil); err != nil {
				t.Errorf("%s: a read beside these writes has failed: %v", name, err)
			}
		}
		for _, end := range ends {
			end()
		}
		if left := l.writeMemory.Load(); left != 0 {
			t.Errorf("%s: %d bytes are still counted", name, left)
		}
	}
}
