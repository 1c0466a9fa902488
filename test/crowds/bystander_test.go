package crowds

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/server/grpcwire/http2test"
	"github.com/concord-kv/concord/test/harness/bystander"
)

// startBystander starts a light client with its own address, and with its own user if the member
// requires a login. It does nothing for etcd.
func (s *server) startBystander() (stop func()) {
	if s.isEtcd() {
		return func() {}
	}
	cfg := bystander.Config{Member: s.Members[0].ClientAddr, From: "127.0.0.9"}
	if s.token != "" {
		cfg.User, cfg.Password = "bystander", password
		s.addRoot(cfg.User)
		cfg.Token = s.logIn(cfg.User)
	}
	return bystander.Start(s.t, cfg)
}

// TestCarelessClients checks the loads that hold memory without doing work.
func TestCarelessClients(t *testing.T) {
	concord := products(t)[0]
	concord.memory = 128 << 20 // of which clients get 56 MiB
	for _, load := range []struct {
		name     string
		start    func(*server)
		fewConns bool
	}{
		{"only headers", func(s *server) { s.sendCalls("", 4000, nil) }, true},
		{"only headers with a login", func(s *server) { s.sendCalls(s.token, 4500, nil) }, true},
		{"more headers than fit", func(s *server) { s.sendCalls(s.token, 13_000, nil) }, true},
		{"a pause with many reads", func(s *server) {
			s.fill("k/", 1, document(3_000_000))
			s.sendCalls(s.token, 4000, &pb.RangeRequest{Key: []byte("k/0")})
		}, true},
		{"idle connections", func(s *server) { s.leaveIdle(1400) }, false},
	} {
		t.Run(load.name, func(t *testing.T) {
			s := concord.start(t, 1, 0)
			s.requireLogin()
			stops := []func(){s.startBystander()}
			load.start(s)
			if load.fewConns {
				sibling := bystander.Config{Member: s.Members[0].ClientAddr, From: "127.0.0.1", Token: s.token, Small: true}
				stops = append(stops, bystander.Start(t, sibling))
			}
			time.Sleep(3 * time.Second) // the duration of the load
			for _, stop := range stops {
				stop()
			}
			s.checkMemory()
		})
	}
}

// sendCalls starts n reads on one connection, and never takes their responses. Without a request,
// it sends only their headers.
func (s *server) sendCalls(token string, n int, request *pb.RangeRequest) {
	conn, err := net.Dial("tcp", s.Members[0].ClientAddr)
	s.must(err)
	s.t.Cleanup(func() { _ = conn.Close() })
	s.must(conn.SetWriteDeadline(time.Now().Add(10 * time.Second)))
	frames := http2test.NewClient(s.t, conn)
	frames.Header = rangeHeader(token)
	message, err := proto.Marshal(request)
	s.must(err)
	for i := 0; i < n && err == nil; i++ { // the member may close the connection
		id := uint32(2*i + 1)
		err = frames.OpenStream(id)
		if err == nil && request != nil {
			err = frames.WriteData(id, true, append(http2test.LengthPrefix(len(message)), message...))
		}
	}
}

func rangeHeader(token string) []byte {
	fields := [][2]string{
		{":method", "POST"}, {":scheme", "http"}, {":path", pb.KV_Range_FullMethodName},
		{":authority", "x"}, {"content-type", "application/grpc"},
	}
	if token != "" {
		fields = append(fields, [2]string{"token", token})
	}
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, f := range fields {
		_ = encoder.WriteField(hpack.HeaderField{Name: f[0], Value: f[1], Sensitive: true}) // a buffer does not fail
	}
	return block.Bytes()
}

// leaveIdle opens n connections from 200 addresses. Each makes one call, and stays open.
func (s *server) leaveIdle(n int) {
	for i := range n {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(i%200+1))}}
		conn, err := dialer.Dial("tcp", s.Members[0].ClientAddr)
		s.must(err)
		s.t.Cleanup(func() { _ = conn.Close() })
		s.must(conn.SetDeadline(time.Now().Add(time.Minute)))
		frames := http2test.NewClient(s.t, conn)
		frames.Header = rangeHeader("")
		s.must(frames.OpenStream(1))
		s.must(frames.WriteData(1, true, http2test.LengthPrefix(0)))
		s.must(awaitStatus(conn))
	}
}

func awaitStatus(conn io.Reader) error {
	frames := http2.NewFramer(nil, conn)
	for {
		frame, err := frames.ReadFrame()
		if err != nil {
			return err
		}
		if headers, ok := frame.(*http2.HeadersFrame); ok && headers.StreamEnded() {
			return nil
		}
	}
}
