package limits

import (
	"context"
	"net"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/gate"
)

// etcd's client converts the errors of a login by their message. It ends its watches unless the
// result has the code Unavailable.
func TestLoginFarAboveTheRateKeepsEtcdWatches(t *testing.T) {
	l := New(Options{Clients: Config{Rate: 0.001, Burst: 1}})
	s := l.identify(t.Context(), gate.Client{Origin: gate.Origin{Interface: gate.GRPC}})
	s.resumes = true
	if _, err := l.admitRequest(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	_, err := l.admitRequest(t.Context(), s)
	if converted := rpctypes.Error(etcdapi.StatusOf(err)); status.Code(converted) != codes.Unavailable {
		t.Errorf("etcd's client gets %#v, want the code Unavailable", converted)
	}
}

func TestCombinedStreamsAboveTheShareAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFairLimits()
		c, _ := connect(l, "heavy")
		fillShare(c)
		addr := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}
		stream := silentStream{ctx: peer.NewContext(t.Context(), &peer.Peer{Addr: addr, LocalAddr: connAddr{addr, c.ID()}})}
		results := make(chan error, fewCalls+1)
		for i := range cap(results) {
			c.SetCalls(i + 1)
			go func() { results <- l.ServeCalls(stream, awaitEnd) }()
			synctest.Wait()
		}
		if len(results) != 1 || !isRefusal(<-results) {
			t.Errorf("want a refusal of exactly one of %d streams", cap(results))
		}
	})
}

func awaitEnd(requests, _ grpc.ServerStream) error {
	<-requests.Context().Done()
	return nil
}

type silentStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s silentStream) Context() context.Context   { return s.ctx }
func (silentStream) SendHeader(metadata.MD) error { return nil }

type connAddr struct {
	net.Addr
	id gate.ConnID
}

func (a connAddr) ConnID() gate.ConnID { return a.id }
