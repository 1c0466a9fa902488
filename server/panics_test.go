package server

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/combined"
	"github.com/concord-kv/concord/test/harness/poll"
)

// faultyStore panics on a write of the key "store". For the key "handler", it returns a result on
// which the handlers panic.
type faultyStore struct{ kv.Store }

func (s faultyStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	switch string(t.Success[0].Key) {
	case "store":
		panic("planted in the store")
	case "handler":
		return kv.TxnResult{Succeeded: true, Ops: []kv.OpResult{{Kind: kv.OpRange}, {Kind: kv.OpRange}}}, nil
	}
	return s.Store.Txn(ctx, t)
}

// panicCounter is a log that counts the reported panics.
type panicCounter struct{ atomic.Int64 }

func (c *panicCounter) Write(line []byte) (int, error) {
	c.Add(int64(strings.Count(string(line), "a request handler panicked")))
	return len(line), nil
}

// serveFaulty starts a server with a faultyStore, and returns the ways to write a key.
func serveFaulty(t *testing.T, log *panicCounter) map[string]func(key string) error {
	cfg := Config{Logger: slog.New(slog.NewTextHandler(log, nil))}
	s := runServer(t, faultyStore{kvtest.NewModel(kv.Limits{})}, leaderCluster{}, cfg, func(*Server) {})
	conn := dialWithGzip(t, s)
	txnOf := func(key string) *pb.TxnRequest {
		put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
		return &pb.TxnRequest{Success: []*pb.RequestOp{put}}
	}
	convert := func(err error) error {
		if err != nil {
			return wire.FromStatus(status.Convert(err))
		}
		return nil
	}
	return map[string]func(string) error{
		"unary": func(key string) error {
			_, err := pb.NewKVClient(conn).Txn(t.Context(), txnOf(key))
			return convert(err)
		},
		"stream": func(key string) error {
			stream, err := conn.NewStream(t.Context(), bothWays, extension.CombinedMethod)
			must(t, err)
			return convert(combined.Call(stream, pb.KV_Txn_FullMethodName, txnOf(key)))
		},
		"HTTP": func(key string) error {
			body := strings.NewReader(`{"then":[{"put":"` + key + `","value":"1"}]}`)
			if code, _ := webClientOf(s).exchange(t.Context(), http.MethodPost, "/v1/txn", body); code != http.StatusOK {
				return kv.ErrUnavailable
			}
			return nil
		},
	}
}

func TestPanicInHandlerEndsOnlyItsCall(t *testing.T) {
	t.Parallel()
	log := new(panicCounter)
	writers := serveFaulty(t, log)
	for name, write := range writers {
		if err := write("handler"); !errors.Is(err, kv.ErrUnavailable) {
			t.Errorf("%s: got %v, want an unknown outcome", name, err)
		}
		must(t, write("other"))
	}
	poll.Until(t, "each panic in the log", func() bool { return log.Load() == int64(len(writers)) })
}

func TestPanicInStoreStopsTheProcess(t *testing.T) {
	t.Parallel()
	const variable = "WRITE_WITH"
	if name := os.Getenv(variable); name != "" {
		t.Log(serveFaulty(t, new(panicCounter))[name]("store"))
		return
	}
	for _, name := range []string{"unary", "HTTP"} {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), variable+"="+name)
		if output, err := child.CombinedOutput(); err == nil || !strings.Contains(string(output), "panic: planted in the store") {
			t.Errorf("%s: the process has ended with %v: %s", name, err, output)
		}
	}
}
