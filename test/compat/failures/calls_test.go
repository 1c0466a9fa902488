//go:build unix

package failures

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	_ "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb" // registers the messages
	_ "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

const (
	// atOnce is the longest call that has not waited, on a busy machine.
	atOnce = 2500 * time.Millisecond
	// giveUp ends a call. A read of etcd can wait for the timeout of the previous read, too.
	giveUp = 17 * time.Second

	noResponse = "no response"
)

// call is a request with its gRPC method and its path in the gateway.
type call struct{ name, method, path, body string }

// Lease 1 exists. No call changes the result of another one.
var calls = []call{
	{"range", "etcdserverpb.KV.Range", "kv/range", `{"key":"YQ=="}`},
	{"local-range", "etcdserverpb.KV.Range", "kv/range", `{"key":"YQ==","serializable":true}`},
	{"put", "etcdserverpb.KV.Put", "kv/put", `{"key":"YQ=="}`},
	{"delete", "etcdserverpb.KV.DeleteRange", "kv/deleterange", `{"key":"Yg=="}`},
	{"txn", "etcdserverpb.KV.Txn", "kv/txn", `{"success":[{"request_put":{"key":"YQ=="}}]}`},
	{"read-txn", "etcdserverpb.KV.Txn", "kv/txn", `{"success":[{"request_range":{"key":"YQ=="}}]}`},
	{"compact", "etcdserverpb.KV.Compact", "kv/compaction", `{"revision":1000000}`},
	{"watch", "etcdserverpb.Watch.Watch", "watch", `{"create_request":{"key":"Yw=="}}`},
	{"grant", "etcdserverpb.Lease.LeaseGrant", "lease/grant", `{"TTL":600}`},
	{"renew", "etcdserverpb.Lease.LeaseKeepAlive", "lease/keepalive", `{"ID":1}`},
	{"revoke", "etcdserverpb.Lease.LeaseRevoke", "lease/revoke", `{"ID":2}`},
	{"ttl", "etcdserverpb.Lease.LeaseTimeToLive", "lease/timetolive", `{"ID":1}`},
	{"leases", "etcdserverpb.Lease.LeaseLeases", "lease/leases", `{}`},
	{"members", "etcdserverpb.Cluster.MemberList", "cluster/member/list", `{"linearizable":true}`},
	{"local-members", "etcdserverpb.Cluster.MemberList", "cluster/member/list", `{}`},
	{"status", "etcdserverpb.Maintenance.Status", "maintenance/status", `{}`},
	{"alarms", "etcdserverpb.Maintenance.Alarm", "maintenance/alarm", `{}`},
	{"login", "etcdserverpb.Auth.Authenticate", "auth/authenticate", `{"name":"a","password":"b"}`},
	{"auth-status", "etcdserverpb.Auth.AuthStatus", "auth/status", `{}`},
	{"users", "etcdserverpb.Auth.UserList", "auth/user/list", `{}`},
	{"lock", "v3lockpb.Lock.Lock", "lock/lock", `{"name":"bA==","lease":1}`},
	{"unlock", "v3lockpb.Lock.Unlock", "lock/unlock", `{"key":"dQ=="}`},
	{"campaign", "v3electionpb.Election.Campaign", "election/campaign", `{"name":"ZQ==","lease":1}`},
	{"elected", "v3electionpb.Election.Leader", "election/leader", `{"name":"Zg=="}`},
}

// outcome is the first response to a call.
type outcome struct {
	text string
	took time.Duration
}

func (o outcome) String() string {
	if o.took < atOnce {
		return "at once: " + o.text
	}
	return "waits: " + o.text
}

// outcomes has keys such as "put grpc" and "put gateway require-leader".
type outcomes map[string]outcome

// sendAll sends all calls in all ways at the same time, and runs meanwhile while they are open.
func sendAll(t *testing.T, addr string, meanwhile func()) outcomes {
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUserAgent("comparison"))
	check(t, err)
	defer conn.Close()
	ctx, cancel := context.WithCancel(t.Context()) // a deadline would be sent to the server
	defer cancel()
	defer time.AfterFunc(giveUp, cancel).Stop()

	all := outcomes{}
	var mu sync.Mutex
	var running sync.WaitGroup
	send := func(name string, call func() string) {
		running.Go(func() {
			began := time.Now()
			text := call()
			if ctx.Err() != nil {
				text = noResponse
			}
			mu.Lock()
			defer mu.Unlock()
			all[name] = outcome{text: text, took: time.Since(began)}
		})
	}
	for _, c := range calls {
		for suffix, requiresLeader := range map[string]bool{"": false, " require-leader": true} {
			send(c.name+" grpc"+suffix, func() string { return statusText(c.overGRPC(ctx, conn, requiresLeader)) })
			send(c.name+" gateway"+suffix, func() string { return c.overGateway(ctx, addr, requiresLeader) })
		}
	}
	meanwhile()
	running.Wait()
	return all
}

func statusText(err error) string {
	s := status.Convert(err)
	for _, part := range []string{"connection error", "error reading from server"} { // contain addresses
		if strings.Contains(s.Message(), part) {
			return "connection lost"
		}
	}
	return strings.TrimSpace(s.Code().String() + " " + s.Message())
}

func (c call) overGRPC(ctx context.Context, conn *grpc.ClientConn, requiresLeader bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(c.method))
	if err != nil {
		panic(err)
	}
	m := found.(protoreflect.MethodDescriptor)
	request := dynamicpb.NewMessage(m.Input())
	if err := protojson.Unmarshal([]byte(c.body), request); err != nil {
		panic(err)
	}
	if requiresLeader {
		ctx = metadata.AppendToOutgoingContext(ctx, "hasleader", "true")
	}
	kind := &grpc.StreamDesc{ClientStreams: m.IsStreamingClient(), ServerStreams: m.IsStreamingServer()}
	stream, err := conn.NewStream(ctx, kind, fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name()))
	if err != nil {
		return err
	}
	_ = stream.SendMsg(request) // RecvMsg returns the reason of a failure
	return stream.RecvMsg(dynamicpb.NewMessage(m.Output()))
}

// overGateway returns "OK", or the status and the complete body of an error.
func (c call) overGateway(ctx context.Context, addr string, requiresLeader bool) string {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr+"/v3/"+c.path, strings.NewReader(c.body))
	if err != nil {
		panic(err)
	}
	if requiresLeader {
		r.Header.Set("Grpc-Metadata-Hasleader", "true")
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		return "connection lost"
	}
	defer resp.Body.Close()
	var body map[string]any
	if err := json.NewDecoder(resp.Body).Decode(&body); err != nil {
		return fmt.Sprint(resp.StatusCode, " without JSON")
	}
	if resp.StatusCode == http.StatusOK && body["error"] == nil {
		return "OK"
	}
	return fmt.Sprint(resp.StatusCode, " ", resp.Header.Get("Content-Type"), " ", body)
}
