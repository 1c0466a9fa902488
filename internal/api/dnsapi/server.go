package dnsapi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/panics"
	"github.com/concord-kv/concord/internal/sys/posix"
)

const (
	// maxUDPReaders is the maximum number of goroutines that read UDP queries. It limits how many
	// CPU cores these queries can use.
	maxUDPReaders = 4
	// retryDelay is the pause after an error of a socket, for example if no file descriptor is
	// free.
	retryDelay = 50 * time.Millisecond
	// logInterval is the minimum time between two warnings with the same message. Without this
	// limit, a client that causes errors could fill the log.
	logInterval = time.Minute
)

// Server responds to DNS queries over UDP and TCP.
type Server struct {
	// Set by Listen, then read only.
	cfg     Config
	src     Source
	udp     *udpSocket
	tcp     *net.TCPListener
	started time.Time

	// Safe for concurrent use.
	limiter     *limiter
	indexes     indexCache
	conns       *connections
	delayed     chan struct{} // a semaphore, see maxDelayed
	initialized atomic.Bool   // Source.Initialized has returned true
	nextRefusal atomic.Int64  // a duration since started; see refusalInterval

	logMu   sync.Mutex
	nextLog map[string]time.Duration // by message, as time since started
}

// Listen opens a UDP socket and a TCP socket on the same port. The caller must call Run, which
// closes the sockets.
func Listen(cfg Config, src Source) (*Server, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	s := newServer(cfg, src)
	addr, err := net.ResolveTCPAddr("tcp", s.cfg.Addr)
	if err != nil {
		return nil, fmt.Errorf("resolve DNS address: %w", err)
	}
	// For port 0, the system selects a free TCP port. The UDP port with the same number may already
	// be in use, so try several times.
	for range 20 {
		if err = s.open(addr); addr.Port != 0 || !IsPortInUse(err) {
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("start DNS server: %w", err)
	}
	return s, nil
}

func newServer(cfg Config, src Source) *Server {
	cfg = cfg.withDefaults()
	return &Server{
		cfg: cfg, src: src, started: time.Now(), limiter: newLimiter(cfg.Rate), conns: newConnections(),
		delayed: make(chan struct{}, maxDelayed), nextLog: make(map[string]time.Duration),
	}
}

func (s *Server) open(addr *net.TCPAddr) (err error) {
	family := ""
	if addr.IP.To4() != nil {
		family = "4" // otherwise 0.0.0.0 also accepts IPv6
	}
	if s.tcp, err = net.ListenTCP("tcp"+family, addr); err != nil {
		return err
	}
	if s.udp, err = listenUDP("udp"+family, &net.UDPAddr{IP: addr.IP, Zone: addr.Zone, Port: int(s.Addr().Port())}); err != nil {
		return errors.Join(err, s.tcp.Close())
	}
	return nil
}

// IsPortInUse reports whether err, an error of Listen, means that another socket already uses the
// port.
func IsPortInUse(err error) bool {
	return posix.IsError(err, syscall.EADDRINUSE)
}

// Addr returns the address of both sockets.
func (s *Server) Addr() netip.AddrPort {
	addr := s.tcp.Addr().(*net.TCPAddr).AddrPort()
	return netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port())
}

// Run responds to queries until ctx ends. Run then closes the sockets, and returns after all its
// goroutines have ended. The error is nil unless a socket cannot be closed.
func (s *Server) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	if ctx.Err() == nil {
		for range min(runtime.GOMAXPROCS(0), maxUDPReaders) {
			wg.Go(func() { s.serveUDP(ctx) })
		}
		wg.Go(func() { s.serveTCP(ctx) })
	}
	<-ctx.Done()
	return errors.Join(s.udp.conn.Close(), s.tcp.Close())
}

// allows reports whether a client may receive responses, and logs a warning if not.
func (s *Server) allows(client netip.Addr) bool {
	client = client.Unmap().WithZone("")
	if slices.ContainsFunc(s.cfg.Allow, func(network netip.Prefix) bool { return network.Contains(client) }) {
		return true
	}
	s.countRefusal(client, "", "NOT_ALLOWED", "it is outside the allowed networks",
		"if this client needs DNS, add its network to --dns-allow of every member")
	s.warn("DNS server ignores a client outside the allowed networks; see --dns-allow", "client", client, "allowed", s.cfg.Allow)
	return false
}

func (s *Server) pauseAfter(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	s.warn(logged.DNSUnreadable, "error", err)
	retry.Sleep(ctx, retryDelay)
}

// recoverPanic recovers from a panic, and must be called with defer. DNS clients are not
// authenticated, so a bug in the processing of a query must not stop the member.
func (s *Server) recoverPanic() {
	if value := recover(); value != nil {
		panics.StopUnlessHarmless(value)
		s.warn("DNS server dropped a query after a panic", "panic", value, "stack", string(debug.Stack()))
	}
}

// warn logs a warning, unless it has logged the same message within the last logInterval.
func (s *Server) warn(message string, args ...any) {
	now := time.Since(s.started)
	s.logMu.Lock()
	due := now >= s.nextLog[message]
	if due {
		s.nextLog[message] = now + logInterval
	}
	s.logMu.Unlock()
	if due {
		s.cfg.Logger.Warn(message, args...)
	}
}
