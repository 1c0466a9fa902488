package bystander

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord/internal/api/wire"
)

const (
	key        = "bystander/key"
	ttlSeconds = 600
	login      = "login"
)

func lockName(lease int64) string { return fmt.Sprintf("bystander/lock%x", lease) }

func (b *bystander) grpcSteps() []step {
	call := func(method string, request func(lease int64) proto.Message) func(context.Context, int64) error {
		return func(ctx context.Context, lease int64) error {
			return b.conn.Invoke(b.withToken(ctx), method, request(lease), new(emptypb.Empty))
		}
	}
	return []step{
		{"grant", true, call(pb.Lease_LeaseGrant_FullMethodName, func(lease int64) proto.Message {
			return &pb.LeaseGrantRequest{ID: lease, TTL: ttlSeconds}
		})},
		{"write", true, call(pb.KV_Put_FullMethodName, func(int64) proto.Message {
			return &pb.PutRequest{Key: []byte(key), Value: b.value}
		})},
		{"read", true, call(pb.KV_Range_FullMethodName, func(int64) proto.Message {
			return &pb.RangeRequest{Key: []byte(key), KeysOnly: true}
		})},
		{"watch", false, b.watch},
		{"renewal", true, b.renew},
		{"lock", false, call("/v3lockpb.Lock/Lock", lockRequest)},
		{login, false, call(pb.Auth_Authenticate_FullMethodName, func(int64) proto.Message {
			return &pb.AuthenticateRequest{Name: b.User, Password: b.Password}
		})},
		{"revoke", true, call(pb.Lease_LeaseRevoke_FullMethodName, func(lease int64) proto.Message {
			return &pb.LeaseRevokeRequest{ID: lease}
		})},
	}
}

func (b *bystander) withToken(ctx context.Context) context.Context {
	if b.Token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "token", b.Token)
}

// lockRequest encodes the message itself, because its type is part of etcd's server.
func lockRequest(lease int64) proto.Message {
	fields := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), lockName(lease))
	fields = protowire.AppendVarint(protowire.AppendTag(fields, 2, protowire.VarintType), uint64(lease))
	request := new(emptypb.Empty)
	request.ProtoReflect().SetUnknown(fields)
	return request
}

func (b *bystander) watch(ctx context.Context, _ int64) error {
	stream, err := pb.NewWatchClient(b.conn).Watch(b.withToken(ctx))
	if err != nil {
		return err
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key + "/quiet")}}
	_ = stream.Send(&pb.WatchRequest{RequestUnion: create}) // Recv returns the cause of a failure
	created, err := stream.Recv()
	if created.GetCanceled() {
		return fmt.Errorf("the watch was canceled: %s", created.CancelReason)
	}
	return err
}

func (b *bystander) renew(ctx context.Context, lease int64) error {
	stream, err := pb.NewLeaseClient(b.conn).LeaseKeepAlive(b.withToken(ctx))
	if err != nil {
		return err
	}
	_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: lease}) // Recv returns the cause of a failure
	renewed, err := stream.Recv()
	if err == nil && renewed.TTL <= 0 {
		return fmt.Errorf("the lease %x has expired", lease)
	}
	return err
}

type object = map[string]any

func (b *bystander) gatewaySteps() []step {
	post := func(path, want string, body func(lease int64) object) func(context.Context, int64) error {
		return func(ctx context.Context, lease int64) error {
			text, err := json.Marshal(body(lease))
			if err != nil {
				return err
			}
			return b.request(ctx, http.MethodPost, "/v3/"+path, text, want)
		}
	}
	id := func(lease int64) object { return object{"ID": fmt.Sprint(lease), "TTL": ttlSeconds} }
	return []step{
		{"grant", true, post("lease/grant", `"ID"`, id)},
		{"write", true, post("kv/put", `"header"`, func(int64) object { return object{"key": []byte(key), "value": b.value} })},
		{"read", true, post("kv/range", `"kvs"`, func(int64) object { return object{"key": []byte(key), "keys_only": true} })},
		{"watch", false, post("watch", `"created": ?true ?}`, func(int64) object {
			return object{"create_request": object{"key": []byte(key + "/quiet")}}
		})},
		{"renewal", true, post("lease/keepalive", `"TTL"`, id)},
		{"lock", false, post("lock/lock", `"key"`, func(lease int64) object {
			return object{"name": []byte(lockName(lease)), "lease": fmt.Sprint(lease)}
		})},
		{login, false, post("auth/authenticate", `"token"`, func(int64) object { return object{"name": b.User, "password": b.Password} })},
		{"revoke", true, post("lease/revoke", `"header"`, id)},
	}
}

func (b *bystander) httpSteps() []step {
	send := func(method, path string, body []byte) func(context.Context, int64) error {
		return func(ctx context.Context, lease int64) error {
			return b.request(ctx, method, "/v1/"+strings.ReplaceAll(path, "LEASE", fmt.Sprintf("%x", lease)), body, "")
		}
	}
	return []step{
		{"grant", true, send(http.MethodPost, "leases?ttl=10m&id=LEASE", nil)},
		{"write", true, send(http.MethodPut, "keys/"+key, b.value)},
		{"read", true, send(http.MethodGet, "keys?keys-only&prefix="+key, nil)},
		{"watch", false, send(http.MethodGet, "watch?key="+key+"/quiet", nil)},
		{"renewal", true, send(http.MethodPut, "leases/LEASE", nil)},
		{"lock", false, send(http.MethodPost, "locks/bystander/lockLEASE?wait=1m&lease=LEASE", nil)},
		{login, false, send(http.MethodPost, "login", fmt.Appendf(nil, `{"user":%q,"password":%q}`, b.User, b.Password))},
		{"revoke", true, send(http.MethodDelete, "leases/LEASE", nil)},
	}
}

// request sends an HTTP request. Unless want is empty, the first line of its response must match.
func (b *bystander) request(ctx context.Context, method, path string, body []byte, want string) error {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+b.Member+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set(wire.CookieHeader, "true") // the login requires it
	if b.Token != "" {
		r.Header.Set("Authorization", b.Token)
	}
	resp, err := b.web.RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= http.StatusMultipleChoices {
		text, _ := io.ReadAll(resp.Body) // the status is the error
		return fmt.Errorf("%s: %.300s", resp.Status, text)
	}
	if want == "" {
		return nil
	}
	line, _ := bufio.NewReader(resp.Body).ReadString('\n') // a stream stays open
	if !regexp.MustCompile(want).MatchString(line) {
		return fmt.Errorf("the response %.300q lacks %s", line, want)
	}
	return nil
}
