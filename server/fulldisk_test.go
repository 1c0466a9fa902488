package server_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// diskMember is a voter with a server, whose disk a test can fill. It runs in virtual time.
type diskMember struct {
	t    *testing.T
	disk vfs.Mem
	node *concord.Node
	addr string // for clients
}

func startDiskMembers(t *testing.T) []*diskMember {
	began := time.Now()
	now := func() int64 { return int64(time.Since(began)) }
	peers := map[string]string{}
	listeners := make([]net.Listener, 3)
	for i := range listeners {
		listeners[i] = virtual.Listen(t)
		peers[fmt.Sprint("n", i+1)] = listeners[i].Addr().String()
	}
	members := []*diskMember{{t: t}, {t: t}, {t: t}}
	errs := make([]error, len(members))
	var group sync.WaitGroup
	for i, m := range members {
		name := fmt.Sprint("n", i+1)
		ctx := testhooks.NewContext(t.Context(), &testhooks.Environment{Files: &m.disk, Dial: virtual.Dial, Now: now})
		group.Go(func() {
			m.node, errs[i] = concord.Open(ctx, virtual.DataDir,
				concord.Name(name), concord.Peers(peers[name], peers), concord.PeerListener(listeners[i]))
		})
	}
	group.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	for _, m := range members {
		t.Cleanup(func() { _ = m.node.Close() }) // a full disk can fail the last write
		addrs, _ := start(t, m.node, m.node, server.Config{})
		m.addr = addrs[0].String()
	}
	for _, m := range members {
		poll.Until(t, "the member is ready", m.isReady)
	}
	return members
}

// fill makes the disk full, and writes until the log of the member notices that.
func (m *diskMember) fill() {
	m.t.Helper()
	m.disk.Resize(1)
	value := strings.Repeat("x", 512<<10)
	for range 100 {
		if _, err := m.node.Put(m.t.Context(), "large", value); errors.Is(err, kv.ErrNoSpace) {
			time.Sleep(3 * time.Second) // the members exchange their reports
			return
		}
	}
	m.t.Fatal("the member accepts puts on a full disk")
}

// request returns the status of an HTTP request, and the body of an error.
func (m *diskMember) request(method, target, body string) (code int, failure wire.Error) {
	m.t.Helper()
	req, err := http.NewRequestWithContext(m.t.Context(), method, "http://"+m.addr+target, strings.NewReader(body))
	if err != nil {
		m.t.Fatal(err)
	}
	resp, text := do(m.t, virtual.Transport(), req)
	_ = json.Unmarshal([]byte(text), &failure) // other responses leave it empty
	return resp.StatusCode, failure
}

func (m *diskMember) isReady() bool {
	code, _ := m.request("GET", "/readyz", "")
	return code == http.StatusOK
}

// expect checks the status of a request, and the reason of its error.
func (m *diskMember) expect(method, target string, wantCode int, wantReason string) {
	m.t.Helper()
	if code, failure := m.request(method, target, ""); code != wantCode || failure.Reason != wantReason {
		m.t.Errorf("%s %s: got status %d with %+v, want %d with the reason %q", method, target, code, failure, wantCode, wantReason)
	}
}

func TestFullDiskSendsClientsElsewhere(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		members := startDiskMembers(t)
		full := members[0]
		full.fill()

		full.expect("GET", "/readyz/disk_space", http.StatusServiceUnavailable, "")
		_, failure := full.request("PUT", "/v1/keys/k", "v")
		if failure.Code != "unavailable" || failure.Outcome != wire.OutcomeNone || !strings.Contains(failure.Message, "disk") {
			t.Errorf("put: got %+v, want the code unavailable, no outcome, and the cause", failure)
		}
		began := time.Now()
		full.expect("POST", "/v1/locks/l?wait=1m", http.StatusServiceUnavailable, "NO_LEADER")
		if waited := time.Since(began); waited > time.Second {
			t.Errorf("the request for a lock has waited %v at a member that cannot grant it", waited)
		}
		full.expect("DELETE", "/v1/keys/large", http.StatusOK, "")
		members[1].expect("PUT", "/v1/keys/k", http.StatusCreated, "")
		checkEtcdClientsLeave(t, full)

		for _, ctx := range []context.Context{t.Context(), kv.WithCaller(t.Context(), kv.Caller{})} {
			_, err := full.node.Put(ctx, "k", "v")
			if !errors.Is(err, kv.ErrNoSpace) || kv.CodeOf(err) != kv.ResourceExhausted {
				t.Errorf("embedded put: got %v, want %v", err, kv.ErrNoSpace)
			}
		}

		// The last report of the closed member must not count as evidence for long.
		if err := members[2].node.Close(); err != nil {
			t.Fatal(err)
		}
		poll.Until(t, "the member that the majority needs is ready", full.isReady)
		full.expect("PUT", "/v1/keys/k", http.StatusTooManyRequests, "NO_SPACE")
	})
}

func checkEtcdClientsLeave(t *testing.T, full *diskMember) {
	t.Helper()
	keys := pb.NewKVClient(dial(t, "passthrough:///"+full.addr, insecure.NewCredentials()))
	put := &pb.PutRequest{Key: []byte("k")}
	if _, err := keys.Put(t.Context(), put); !errors.Is(wire.FromStatus(status.Convert(err)), kv.ErrNoLeader) {
		t.Errorf("put of Concord's client: got %v, want the status of %v", err, kv.ErrNoLeader)
	}
	asEtcd := metadata.AppendToOutgoingContext(t.Context(), rpctypes.MetadataClientAPIVersionKey, "3.6")
	if _, err := keys.Put(asEtcd, put); !errors.Is(err, wire.RepeatStatus()) {
		t.Errorf("put of etcd's client: got %v, want %v", err, wire.RepeatStatus())
	}
	began := time.Now()
	code, _ := full.request("POST", "/v3/kv/put", `{"key": "aw=="}`)
	if waited := time.Since(began); code == http.StatusOK || waited < 5*time.Second {
		t.Errorf("put at the gateway: got status %d after %v, want a timeout, after which its clients change the member", code, waited)
	}
}

// A load balancer sends requests only to ready members.
func TestDeletesPassALoadBalancerWhileDisksFill(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		members := startDiskMembers(t)
		for _, key := range []string{"0/0", "0/1", "0/2", "1/0", "1/1", "1/2", "2/0", "2/1", "2/2"} {
			members[0].expect("PUT", "/v1/keys/"+key, http.StatusCreated, "")
		}
		for round, full := range members {
			full.fill()
			backends := slices.DeleteFunc(slices.Clone(members), func(m *diskMember) bool { return !m.isReady() })
			isNeeded := round > 0
			if slices.Contains(backends, full) != isNeeded || len(backends) < 2 {
				t.Fatalf("%d full disks: %d members are ready; want at least 2, with the last full one: %t", round+1, len(backends), isNeeded)
			}
			if isNeeded {
				full.expect("PUT", "/v1/keys/k", http.StatusTooManyRequests, "NO_SPACE")
			}
			for i, m := range backends {
				target := fmt.Sprintf("/v1/keys/%d/%d", round, i)
				m.expect("DELETE", target, http.StatusOK, "")
				m.expect("GET", target, http.StatusNotFound, "KEY_NOT_FOUND")
			}
		}
		for _, m := range members {
			m.disk.Resize(0)
		}
		for _, m := range members {
			poll.Until(t, "the member is ready, and accepts puts", func() bool {
				code, _ := m.request("PUT", "/v1/keys/k", "v")
				return code < http.StatusMultipleChoices && m.isReady()
			})
		}
	})
}
