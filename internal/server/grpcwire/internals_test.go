package grpcwire

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/concord-kv/concord/internal/server/grpcwire/http2test"
)

func TestVersionIsTested(t *testing.T) {
	if !NewInternals(grpc.Version, slog.Default()).tested {
		t.Errorf("go.mod selects gRPC %s, but testedVersions contains only %v; see its comment", grpc.Version, testedVersions)
	}
}

// parserAddr is the local address of a connection with a parser.
type parserAddr struct {
	net.Addr
	parser *Parser
}

func (a parserAddr) Parser() *Parser { return a.parser }

// contextStream is a stream with the given context that discards responses.
type contextStream struct {
	discardingStream
	ctx context.Context
}

func (s contextStream) Context() context.Context { return s.ctx }

// withParser returns a stream on the connection of p.
func withParser(ctx context.Context, p testParser) grpc.ServerStream {
	return contextStream{ctx: peer.NewContext(ctx, &peer.Peer{LocalAddr: parserAddr{parser: p.Parser}})}
}

// queueRequests passes 1000 small requests of one stream to p, and returns the memory of its
// queues.
func queueRequests(t *testing.T, p testParser) int64 {
	var wire bytes.Buffer
	client := http2test.NewClient(t, &wire)
	must(t, client.OpenStream(1))
	must(t, client.WriteData(1, false, bytes.Repeat(http2test.LengthPrefix(0), 1000)))
	p.OnRead(wire.Bytes()[len(Preface):])
	return p.limits.Usage().ConnectionBytes
}

// startsLargeRequest reports whether the start of a large request counts as an incomplete message.
func startsLargeRequest(t *testing.T, p testParser) bool {
	var fromClient bytes.Buffer
	must(t, http2.NewFramer(&fromClient, nil).WriteData(1, false, http2test.LengthPrefix(1<<20)))
	p.OnRead(fromClient.Bytes())
	return p.limits.Usage().IncompleteBytes > 0
}

func TestOnlyTestedVersionsUseInternals(t *testing.T) {
	for version, tested := range map[string]bool{grpc.Version: true, testedVersions[0] + ".99": true, "1.0.0": false} {
		var log strings.Builder
		p := newTestParser(t)
		p.internals = NewInternals(version, slog.New(slog.NewTextHandler(&log, nil)))
		got := map[string]bool{
			"no error is logged":   !strings.Contains(log.String(), "level=ERROR"),
			"requests are counted": queueRequests(t, p) > 0,
		}
		ended := make(chan struct{})
		openStream(t.Context(), t, func(s pb.Watch_WatchServer) error {
			defer close(ended)
			stream := withParser(s.Context(), p)
			got["batches are accepted"], got["responses are counted"] = AcceptsBatches(stream.Context()), LimitQueues(stream) != stream
			return nil
		})
		<-ended
		for what, ok := range got {
			if ok != tested {
				t.Errorf("gRPC %s: %s: %v, want %v", version, what, ok, tested)
			}
		}
		if !startsLargeRequest(t, p) {
			t.Errorf("gRPC %s: the large request does not count as an incomplete message", version)
		}
	}
}

// Without the stream ID, the server must log one error. It must also stop counting requests,
// because it cannot notice that the handler has received them.
func TestUnreadableStreamID(t *testing.T) {
	var log strings.Builder
	p := newTestParser(t)
	p.internals = NewInternals(grpc.Version, slog.New(slog.NewTextHandler(&log, nil)))
	stream := LimitQueues(withParser(t.Context(), p)) // the context contains no stream of gRPC
	for range 3 {
		must(t, stream.SendMsg(new(pb.SnapshotResponse)))
	}
	if n := strings.Count(log.String(), "level=ERROR"); n != 1 {
		t.Errorf("%d errors were logged, want 1: %s", n, log.String())
	}
	if got := queueRequests(t, p); got != 0 {
		t.Errorf("the queues count with %d bytes, want 0", got)
	}
}
