package etcd

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/logtest"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// rareHeartbeats makes hours of virtual time cheap.
const rareHeartbeats = " --heartbeat-interval=1000 --election-timeout=5000"

// flaggedMember is a member in virtual time, with the settings of a command line.
type flaggedMember struct {
	*concord.Node
	t    *testing.T
	addr string
	conn *grpc.ClientConn
	log  logtest.Buffer

	machine    virtual.Machine
	extraBytes atomic.Int64 // of data that the server believes to exist
}

// inflatedCluster reports more data than a test could store.
type inflatedCluster struct {
	etcdCluster
	extra *atomic.Int64
}

func (c inflatedCluster) Status() kv.Status {
	s := c.Node.Status()
	s.LiveBytes += c.extra.Load()
	s.MemoryBytes += c.extra.Load()
	return s
}

func withFlags(t *testing.T, flags string, test func(*testing.T, *flaggedMember)) {
	virtual.Subtest(t, flags, func(t *testing.T) {
		m := &flaggedMember{t: t}
		v, _, err := parseFor(t, strings.Fields(flags), nil)
		m.must(nil, err)
		log := slog.New(slog.NewTextHandler(&m.log, nil))
		opts, err := v.memberOptions(log, false)
		m.must(nil, err)
		opts = append(opts, concord.PeerListener(virtual.Listen(t)))
		m.Node, err = concord.Open(m.machine.Context(t.Context()), virtual.DataDir, opts...)
		m.must(nil, err)
		cfg := v.serverConfig(log)
		cfg.Listeners = []net.Listener{virtual.Listen(t)}
		m.addr = cfg.Listeners[0].Addr().String()
		var serving sync.WaitGroup
		t.Cleanup(serving.Wait)
		serving.Go(func() {
			if err := process.ServeClients(t.Context(), m.Node, inflatedCluster{etcdCluster{m.Node, v}, &m.extraBytes}, cfg); err != nil {
				t.Error(err)
			}
		})
		m.must(nil, m.Ready(t.Context()))
		m.conn, err = grpc.NewClient("passthrough:///"+m.addr,
			grpc.WithContextDialer(virtual.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
		m.must(nil, err)
		defer m.conn.Close()
		test(t, m)
	})
}

func (m *flaggedMember) must(_ any, err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *flaggedMember) expectPut(ctx context.Context, bytes int, want error) {
	m.t.Helper()
	request := &pb.PutRequest{Key: []byte("k"), Value: make([]byte, bytes)}
	if _, err := pb.NewKVClient(m.conn).Put(ctx, request); fmt.Sprint(err) != fmt.Sprint(want) {
		m.t.Errorf("put of %d bytes: got the error %v, want %v", bytes, err, want)
	}
}

func TestEffectOfCompactionFlags(t *testing.T) {
	need.Long(t)
	// 400 writes in 80 minutes: 300 of them are younger than an hour.
	for flags, retained := range map[string]kv.Revision{
		"--auto-compaction-retention=1":                                   300,
		"--auto-compaction-retention=100 --auto-compaction-mode=revision": 100,
	} {
		withFlags(t, flags+rareHeartbeats, func(t *testing.T, m *flaggedMember) {
			for range 400 {
				time.Sleep(12 * time.Second)
				m.must(m.Put(t.Context(), "k", "v"))
			}
			s := m.Status()
			if got := s.Revision - s.CompactRevision; got < retained || got > retained+30 {
				t.Errorf("got %d retained revisions, want %d or up to 30 more", got, retained)
			}
		})
	}
}

func TestEffectOfQuota(t *testing.T) {
	for flags, quota := range map[string]int64{"": 2 << 30, "--quota-backend-bytes=8589934592": 8 << 30} {
		withFlags(t, flags, func(t *testing.T, m *flaggedMember) {
			m.extraBytes.Store(quota - 1<<20)
			m.expectPut(t.Context(), 600<<10, nil)
			time.Sleep(time.Second)
			m.expectPut(t.Context(), 600<<10, rpctypes.ErrGRPCNoSpace)
		})
	}
}

func TestEffectOfRequestLimits(t *testing.T) {
	withFlags(t, "--max-request-bytes=10485760 --max-txn-ops=1024", func(t *testing.T, m *flaggedMember) {
		m.expectPut(t.Context(), 10<<20-100, nil)
		m.expectPut(t.Context(), 10<<20, rpctypes.ErrGRPCRequestTooLarge)
		for ops, want := range map[int]error{1024: nil, 1025: rpctypes.ErrGRPCTooManyOps} {
			var txn pb.TxnRequest
			for i := range ops {
				txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: fmt.Append(nil, i)}}})
			}
			if _, err := pb.NewKVClient(m.conn).Txn(t.Context(), &txn); fmt.Sprint(err) != fmt.Sprint(want) {
				t.Errorf("%d operations: got the error %v, want %v", ops, err, want)
			}
		}
	})
}

func TestEffectOfElectionTimeoutOnLeases(t *testing.T) {
	withFlags(t, "--heartbeat-interval=500 --election-timeout=5000", func(t *testing.T, m *flaggedMember) {
		if lease, err := pb.NewLeaseClient(m.conn).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 1}); lease.GetTTL() != 8 {
			t.Errorf("got %v and the error %v, want the TTL 8", lease, err)
		}
	})
}

func TestEffectOfProgressInterval(t *testing.T) {
	for flags, interval := range map[string]time.Duration{"": 10 * time.Minute, "--watch-progress-notify-interval=5s": 5 * time.Second} {
		withFlags(t, flags+rareHeartbeats, func(t *testing.T, m *flaggedMember) {
			ctx, cancel := context.WithTimeout(t.Context(), 3*interval)
			defer cancel()
			stream, err := pb.NewWatchClient(m.conn).Watch(ctx)
			m.must(nil, err)
			create := &pb.WatchCreateRequest{Key: []byte("k"), ProgressNotify: true}
			m.must(nil, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
			m.must(stream.Recv())
			for range 2 {
				start := time.Now()
				m.must(stream.Recv())
				if got := time.Since(start); got < interval || got > interval+interval/10 {
					t.Errorf("got a notification after %v, want %v or up to a tenth more", got, interval)
				}
			}
		})
	}
}

func TestEffectOfTokenTTL(t *testing.T) {
	need.Long(t)
	withFlags(t, "--auth-token-ttl=600"+rareHeartbeats, func(t *testing.T, m *flaggedMember) {
		m.must(m.AddUser(t.Context(), kv.NewUser{Name: "root", Password: "secret"}))
		m.must(m.GrantRole(t.Context(), "root", "root"))
		m.must(m.EnableAuth(t.Context()))
		login, err := pb.NewAuthClient(m.conn).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "root", Password: "secret"})
		m.must(nil, err)
		ctx := metadata.AppendToOutgoingContext(t.Context(), "token", login.Token)
		// Only a use in the second half of the TTL renews the token.
		for _, unused := range []time.Duration{599 * time.Second, 400 * time.Second, 599 * time.Second} {
			time.Sleep(unused)
			m.expectPut(ctx, 1, nil)
		}
		time.Sleep(605 * time.Second)
		m.expectPut(ctx, 1, rpctypes.ErrGRPCInvalidAuthToken)
	})
}

func TestEffectOfWarningDuration(t *testing.T) {
	withFlags(t, "--warning-unary-request-duration=500ms", func(t *testing.T, m *flaggedMember) {
		for _, took := range []time.Duration{450 * time.Millisecond, 550 * time.Millisecond} {
			time.Sleep(time.Minute)
			m.machine.DelayNextSync(took)
			m.expectPut(t.Context(), 1, nil)
			time.Sleep(time.Second)
			if got, want := strings.Contains(m.log.String(), "slow request"), took > 500*time.Millisecond; got != want {
				t.Errorf("a put of %v is logged: got %t, want %t", took, got, want)
			}
		}
	})
}

// openWatchStream begins a call on a new connection, which answers no pings. It returns the limit
// on streams that the server has announced.
func (m *flaggedMember) openWatchStream() (_ *http2.Framer, streams uint32) {
	conn, err := virtual.Dial(m.t.Context(), m.addr)
	m.must(nil, err)
	m.t.Cleanup(func() { conn.Close() })
	m.must(nil, conn.SetDeadline(time.Now().Add(time.Hour)))
	m.must(io.WriteString(conn, http2.ClientPreface))
	f := http2.NewFramer(conn, conn)
	m.must(nil, f.WriteSettings())
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	const watchFields = ":method=POST :scheme=http :authority=localhost :path=/etcdserverpb.Watch/Watch content-type=application/grpc"
	for field := range strings.FieldsSeq(watchFields) {
		name, value, _ := strings.Cut(field, "=")
		m.must(nil, encoder.WriteField(hpack.HeaderField{Name: name, Value: value}))
	}
	m.must(nil, f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndHeaders: true}))
	for {
		settings, err := nextFrame[*http2.SettingsFrame](f)
		m.must(nil, err)
		if settings.IsAck() {
			return f, streams
		}
		streams, _ = settings.Value(http2.SettingMaxConcurrentStreams)
		m.must(nil, f.WriteSettingsAck())
	}
}

func nextFrame[T http2.Frame](f *http2.Framer) (T, error) {
	for {
		frame, err := f.ReadFrame()
		if wanted, ok := frame.(T); ok || err != nil {
			return wanted, err
		}
	}
}

func TestEffectOfConnectionFlags(t *testing.T) {
	withFlags(t, "--max-concurrent-streams=1000", func(t *testing.T, m *flaggedMember) {
		if _, streams := m.openWatchStream(); streams != 1000 {
			t.Errorf("the server permits %d streams, want 1000", streams)
		}
	})
	withFlags(t, "--grpc-keepalive-interval=2m --grpc-keepalive-timeout=30s", func(t *testing.T, m *flaggedMember) {
		f, _ := m.openWatchStream()
		start := time.Now()
		m.must(nextFrame[*http2.PingFrame](f))
		pinged := time.Since(start)
		_, err := nextFrame[*http2.PingFrame](f)
		if closed := time.Since(start).Round(5 * time.Second); pinged != 2*time.Minute || closed != 150*time.Second || err == nil {
			t.Errorf("got a ping after %v and the error %v after %v, want 2m, and the end after 2m30s", pinged, err, closed)
		}
	})
	withFlags(t, "--grpc-keepalive-min-time=30s", func(t *testing.T, m *flaggedMember) {
		for pause, permitted := range map[time.Duration]bool{29 * time.Second: false, 31 * time.Second: true} {
			f, _ := m.openWatchStream()
			var err error
			for pings := 0; pings < 6 && err == nil; pings++ {
				time.Sleep(pause)
				_ = f.WritePing(false, [8]byte{}) // the read fails too
				_, err = nextFrame[*http2.PingFrame](f)
			}
			if (err == nil) != permitted {
				t.Errorf("pings every %v: got the error %v, want none: %t", pause, err, permitted)
			}
		}
	})
}

func TestEffectOfCertificateValidity(t *testing.T) {
	v, _, err := parseFor(t, []string{"--data-dir", t.TempDir(), "--self-signed-cert-validity=10"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	var f certs.Files
	if err := v.createCertificate(&f, "client", "listen-client-urls"); err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(f.Cert, f.Key)
	if err != nil {
		t.Fatal(err)
	}
	const day = 24 * time.Hour
	if got := time.Until(pair.Leaf.NotAfter).Round(day) / day; got != 3650 {
		t.Errorf("the certificate is valid for %d days, want 3650", got)
	}
}
