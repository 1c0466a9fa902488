package server

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/internal/server/grpcwire/http2test"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/poll"
)

// TestRefusedMessageCountsWhileItsStatusWaits sends the rest of a refused message to a stream whose
// status waits behind an unread response.
func TestRefusedMessageCountsWhileItsStatusWaits(t *testing.T) {
	t.Parallel()
	const frame, frames = 16 << 10, 15
	for name, sent := range map[string]int{"complete": frames, "truncated": frames - 1} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Clients: ClientLimits{ArrivingBytes: 4 * frame}}
			s := runServer(t, kvtest.NewModel(kv.Limits{}), leaderCluster{}, cfg, addGreeter)
			c, err := net.Dial("tcp", s.Addrs()[0].String())
			must(t, err)
			defer c.Close()
			must(t, c.SetDeadline(time.Now().Add(20*time.Second)))
			client, responses := http2test.NewClient(t, c), http2.NewFramer(nil, c)
			client.Header = greeterHeader(t)
			must(t, client.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0}))
			must(t, client.OpenStream(1))
			awaitFrame(t, responses, http2.FrameHeaders)
			time.Sleep(100 * time.Millisecond) // nothing shows that the handler asks for the request
			must(t, client.WriteData(1, false, http2test.LengthPrefix(frames*frame)))
			for i := range sent {
				must(t, client.WriteData(1, sent < frames && i == sent-1, make([]byte, frame)))
				if i == 4 {
					poll.Until(t, "refuse the message", func() bool { return s.limits.Usage().ConnectionBytes >= 4*frame })
					time.Sleep(100 * time.Millisecond) // nor that it has returned
				}
			}
			must(t, client.WritePing(false, [8]byte{}))
			awaitFrame(t, responses, http2.FramePing)
			poll.Until(t, "count the message", func() bool { return s.limits.Usage().ConnectionBytes >= int64(sent-1)*frame })
		})
	}
}

// addGreeter adds a method that responds before it receives a request. The status of the server's
// own methods waits only while the whole connection is blocked, which a test cannot time.
func addGreeter(s *Server) {
	greet := func(_ any, stream grpc.ServerStream) error {
		if err := stream.SendMsg(new(emptypb.Empty)); err != nil {
			return err
		}
		return stream.RecvMsg(new(emptypb.Empty))
	}
	receiver := grpcwire.Receiver{MaxBytes: s.receiveBytes(), CheckCaller: s.checkCaller, Limits: s.limits}
	receiver.Registrar(s.grpc).RegisterService(&grpc.ServiceDesc{
		ServiceName: "test.Greeter",
		Streams:     []grpc.StreamDesc{{StreamName: "Greet", ClientStreams: true, ServerStreams: true, Handler: greet}},
	}, nil)
}

func greeterHeader(t *testing.T) []byte {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, f := range [][2]string{
		{":method", "POST"}, {":scheme", "http"}, {":path", "/test.Greeter/Greet"},
		{":authority", "x"}, {"content-type", "application/grpc"},
	} {
		must(t, encoder.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]}))
	}
	return block.Bytes()
}

func awaitFrame(t *testing.T, frames *http2.Framer, kind http2.FrameType) {
	t.Helper()
	for {
		frame, err := frames.ReadFrame()
		must(t, err)
		if frame.Header().Type == kind {
			return
		}
	}
}

// fullCluster is a member with a limit of 64 MiB, whose clients have only their minimum of 8 MiB.
type fullCluster struct{ leaderCluster }

func (fullCluster) Figures() kv.Stats {
	return kv.Stats{Memory: kv.MemoryStats{Limit: 64 << 20, Full: true}}
}

// startWithBusyPool starts a server that has no memory for large requests.
func startWithBusyPool(t *testing.T, connections int) (s *Server, send func(request string) net.Conn) {
	t.Helper()
	cfg := Config{Addrs: []string{"127.0.0.1:0"}, Connections: connections, Clients: ClientLimits{Connections: 1000}}
	s, err := New(kvtest.NewModel(kv.Limits{}), fullCluster{}, cfg)
	must(t, err)
	busy := s.limits.Requests.TryReserve(nil, s.limits.Requests.Size())
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		s.limits.Requests.Release(busy)
		stop()
		must(t, <-done)
	})
	return s, func(request string) net.Conn {
		c, err := net.Dial("tcp", s.Addrs()[0].String())
		must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		must(t, c.SetDeadline(time.Now().Add(20*time.Second)))
		_, _ = io.WriteString(c, request) // a limit may have closed c
		return c
	}
}

func putHeader(size int) string {
	return fmt.Sprintf("PUT /v1/keys/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n", size)
}

func TestWaitingUploadsLeaveHalfOfTheConnections(t *testing.T) {
	t.Parallel()
	s, send := startWithBusyPool(t, 8)
	for range 4 {
		send(putHeader(300_000))
	}
	poll.Until(t, "let the uploads wait", func() bool { return s.limits.Requests.Waiting() == 4 })
	conn := send(putHeader(300_000))
	must(t, conn.SetReadDeadline(time.Now().Add(20*time.Second)))
	_, err := conn.Write(make([]byte, 300_000))
	must(t, err)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	must(t, err)
	must(t, resp.Body.Close())
	if waiting := s.limits.Requests.Waiting(); resp.StatusCode != http.StatusTooManyRequests || waiting != 4 {
		t.Errorf("got %s and %d waiting uploads, want 429 and 4", resp.Status, waiting)
	}
}

// Each waiting upload keeps its connection, so a crowd of them could fill the memory of clients.
func TestUploadAboveItsShareIsRefused(t *testing.T) {
	t.Parallel()
	s, send := startWithBusyPool(t, 1000)
	const uploads = 110 // they need more than 7/8 of the 8 MiB
	for range uploads {
		send(putHeader(300_000))
	}
	poll.Until(t, "count the uploads", func() bool { return s.limits.Usage().ConnectionBytes >= uploads*(68<<10) })
	upload := putHeader(1<<20) + strings.Repeat("a", 1<<20)
	responses := bufio.NewReader(send(upload + upload))
	for range 2 { // the connection stays open
		resp, err := http.ReadResponse(responses, nil)
		must(t, err)
		must(t, resp.Body.Close())
		if waiting := s.limits.Requests.Waiting(); resp.StatusCode != http.StatusTooManyRequests || waiting < uploads*3/4 {
			t.Errorf("got %s and %d waiting uploads, want 429 and most of %d", resp.Status, waiting, uploads)
		}
	}
}

// The server accepts no connections while too many closed ones have not ended.
func TestClosedUploadStopsWaiting(t *testing.T) {
	t.Parallel()
	s, send := startWithBusyPool(t, 24)
	for range 12 {
		send(putHeader(300_000))
		send(putHeader(10))
	}
	poll.Until(t, "let the uploads wait", func() bool { return s.limits.Requests.Waiting() == 12 })
	time.Sleep(time.Second) // the limit spares newer connections
	poll.Until(t, "end the closed uploads", func() bool {
		send(putHeader(10))
		return s.limits.Requests.Waiting() == 0
	})
}
