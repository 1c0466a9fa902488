package crowds

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/miekg/dns"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// A call is one way in which a client does the work of a workload.
type call struct {
	name string
	own  bool // only Concord has it
	send func(context.Context, *client) error
}

func overHTTP(name, method, path string, body []byte, least int) call {
	return call{name, strings.HasPrefix(path, "/v1/"), func(ctx context.Context, c *client) error {
		return c.request(ctx, method, path, body, least)
	}}
}

func overGRPC(name, method string, request, response proto.Message, least int) call {
	return call{name: name, send: func(ctx context.Context, c *client) error {
		received := response.ProtoReflect().New().Interface()
		err := c.grpc().Invoke(ctx, method, request, received)
		return atLeast(proto.Size(received), least, err)
	}}
}

// document returns a JSON value of about the given size that the filters of the workloads match.
func document(size int) []byte { return encode(object{"n": 1, "text": strings.Repeat("x", size)}) }

func putOp(key string, value []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: value}}}
}

// lists returns the ways to read all keys with the prefix, whose values have size bytes in total.
func lists(prefix string, size int) []call {
	key, end := []byte(prefix), kv.Prefix([]byte(prefix))
	read, filtered := &pb.RangeRequest{Key: key, RangeEnd: end}, &pb.RangeRequest{Key: key, RangeEnd: end}
	extension.Set(filtered, &extension.ReadRequest{Where: "n == 1"})
	txn := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: read}}}}
	filter := overGRPC("gRPC filter", pb.KV_Range_FullMethodName, filtered, new(pb.RangeResponse), size)
	filter.own = true
	inJSON := object{"key": key, "range_end": end}
	return []call{
		overGRPC("gRPC", pb.KV_Range_FullMethodName, read, new(pb.RangeResponse), size),
		overGRPC("gRPC transaction", pb.KV_Txn_FullMethodName, txn, new(pb.TxnResponse), size),
		filter,
		overHTTP("gateway", http.MethodPost, "/v3/kv/range", encode(inJSON), size),
		overHTTP("gateway transaction", http.MethodPost, "/v3/kv/txn", encode(object{"success": []object{{"request_range": inJSON}}}), size),
		overHTTP("HTTP", http.MethodGet, "/v1/keys?prefix="+prefix, nil, size),
		overHTTP("HTTP transaction", http.MethodPost, "/v1/txn", encode(object{"then": []object{{"get_prefix": prefix}}}), size),
		overHTTP("HTTP filter", http.MethodGet, "/v1/keys?where=n==1&prefix="+prefix, nil, size),
	}
}

// gets returns the ways to read one key. The first uses gRPC.
func gets(key string, size int) []call {
	return []call{
		overGRPC("gRPC", pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: []byte(key)}, new(pb.RangeResponse), size),
		overHTTP("gateway", http.MethodPost, "/v3/kv/range", encode(object{"key": []byte(key)}), size),
		overHTTP("HTTP", http.MethodGet, "/v1/keys/"+key, nil, size),
	}
}

// puts returns the ways to write a value. The first two use gRPC.
func puts(size int) []call {
	const key = "written"
	value := []byte(strings.Repeat("x", size))
	txn := &pb.TxnRequest{Success: []*pb.RequestOp{putOp(key, value)}}
	return []call{
		overGRPC("gRPC", pb.KV_Put_FullMethodName, &pb.PutRequest{Key: []byte(key), Value: value}, new(pb.PutResponse), 1),
		overGRPC("gRPC transaction", pb.KV_Txn_FullMethodName, txn, new(pb.TxnResponse), 1),
		overHTTP("gateway", http.MethodPost, "/v3/kv/put", encode(object{"key": []byte(key), "value": value}), 1),
		overHTTP("HTTP", http.MethodPut, "/v1/keys/"+key, value, 1),
		overHTTP("HTTP transaction", http.MethodPost, "/v1/txn", encode(object{"then": []object{{"put": key, "value": string(value)}}}), 1),
	}
}

func logins() []call {
	request := &pb.AuthenticateRequest{Name: user, Password: password}
	return []call{
		overGRPC("gRPC", pb.Auth_Authenticate_FullMethodName, request, new(pb.AuthenticateResponse), 1),
		overHTTP("gateway", http.MethodPost, "/v3/auth/authenticate", encode(object{"name": user, "password": password}), 1),
		overHTTP("HTTP", http.MethodPost, "/v1/login", encode(object{"user": user, "password": password}), 1),
	}
}

// watches returns the ways to resume a watch of a key at the first revision, and to receive its
// value. The watches stay open until the context of the call ends.
func watches(key string, size int) []call {
	stream := func(method, path string, body []byte) func(context.Context, *client) error {
		return func(ctx context.Context, c *client) error {
			events, err := c.open(ctx, method, path, body)
			if err == nil {
				_, err = io.CopyN(io.Discard, events, int64(size))
			}
			return err
		}
	}
	create := &pb.WatchCreateRequest{Key: []byte(key), StartRevision: 1}
	return []call{
		{name: "gRPC", send: func(ctx context.Context, c *client) error {
			w, err := pb.NewWatchClient(c.grpc()).Watch(ctx)
			if err == nil {
				err = w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
			}
			for r := new(pb.WatchResponse); err == nil && len(r.Events) == 0; {
				r, err = w.Recv()
				if r.GetCanceled() {
					return errors.New(r.CancelReason)
				}
			}
			return err
		}},
		{"gateway", false, stream(http.MethodPost, "/v3/watch", encode(object{"create_request": object{"key": create.Key, "start_revision": 1}}))},
		{"HTTP", true, stream(http.MethodGet, "/v1/watch?after=1&key="+key, nil)},
	}
}

// lookUpOverTCP resolves the service web, as a resolver does after a truncated response over UDP.
func lookUpOverTCP(instances int) call {
	return call{"DNS", true, func(ctx context.Context, c *client) error {
		conn, err := c.dial(ctx, c.server.dnsAddr)
		if err != nil {
			return err
		}
		defer conn.Close()
		resolver := dns.Client{Timeout: time.Minute}
		response, _, err := resolver.ExchangeWithConnContext(ctx, new(dns.Msg).SetQuestion("web.service.concord.", dns.TypeA), &dns.Conn{Conn: conn})
		if err == nil && len(response.Answer) != instances {
			return fmt.Errorf("got %d records, want %d", len(response.Answer), instances)
		}
		return err
	}}
}

// claimJob claims a job from the client's own queue.
func claimJob(size int) call {
	return call{"HTTP", true, func(ctx context.Context, c *client) error {
		lease := fmt.Sprintf("%x", c.number+1)
		if err := c.request(ctx, http.MethodPost, "/v1/leases?ttl=10m&id="+lease, nil, 0); err != nil {
			return err
		}
		return c.request(ctx, http.MethodPost, fmt.Sprintf("/v1/queue-claims/q%d?lease=%s", c.number, lease), nil, size)
	}}
}
