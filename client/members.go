package client

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/internal/sys/resolver"
	"github.com/concord-kv/concord/kv"
)

// membersInterval is the time between two reads of the member list. After a failure, the pause
// starts at membersRetry, and doubles up to membersInterval.
const (
	membersInterval = 30 * time.Second
	membersRetry    = 500 * time.Millisecond
)

// LearnedEndpoints returns the addresses that the client has found with [Config.LearnMembers]. The
// first search starts after the first response; LearnedEndpoints waits for the end of this search
// or of ctx.
func (c *Client) LearnedEndpoints(ctx context.Context) (addresses []string) {
	for c.members != nil && !c.members.started.Load() && c.ctx.Err() == nil {
		if !retry.SleepWhileOpen(ctx, c, time.Millisecond) {
			break
		}
	}
	for _, e := range c.endpoints() {
		if e.isLearned() {
			addresses = append(addresses, e.address)
		}
	}
	return addresses
}

// identity names a member of a cluster. Concord chooses both IDs at random.
type identity struct{ cluster, member uint64 }

// memberFinder implements [Config.LearnMembers].
type memberFinder struct {
	client  *Client
	hosts   *resolver.Resolver // for the learned endpoints; run closes it
	cluster atomic.Uint64      // ID in the last response
	changed chan struct{}      // cluster has changed
	started atomic.Bool        // the first call of refresh has ended

	// The origin is a configured endpoint that reaches a member without a proxy, or nil if there is
	// none. Only [memberFinder.run] uses this group of fields.
	origin         *endpoint
	originIdentity identity
	originIsLocal  bool
}

// observe is called with the cluster ID of each response. If the ID has changed, it starts a new
// search for the members of the cluster. If f is nil, it does nothing.
func (f *memberFinder) observe(cluster uint64) {
	if f == nil || cluster == 0 || f.cluster.Load() == cluster {
		return
	}
	f.cluster.Store(cluster)
	f.wake()
}

// observeHTTP starts the discovery of the cluster's members after the first HTTP response. f may be
// nil.
//
// Unlike [memberFinder.observe], it cannot notice that a different cluster now answers, because
// HTTP responses contain no cluster ID.
func (f *memberFinder) observeHTTP() {
	if f != nil && f.cluster.Load() == 0 && !f.started.Load() {
		f.wake()
	}
}

func (f *memberFinder) wake() {
	select {
	case f.changed <- struct{}{}:
	default:
	}
}

// run periodically discovers the endpoints of the cluster's members, until ctx ends. It starts only
// after the client has received its first response. Otherwise, the client would connect and log in
// before the application's first call.
func (f *memberFinder) run(ctx context.Context) {
	defer f.hosts.Close()
	var next <-chan time.Time
	pause := membersRetry
	authoritiesLearned := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-f.changed:
		case <-next:
		}
		if time.Since(authoritiesLearned) > authoritiesInterval {
			f.client.learnAuthorities(ctx)
			authoritiesLearned = time.Now()
		}
		complete := f.refresh(ctx)
		f.started.Store(true)
		if complete {
			next = time.After(retry.Jitter(membersInterval))
			pause = membersRetry
		} else {
			next = time.After(retry.Jitter(pause))
			pause = backoff.Next(pause, 0, membersInterval)
		}
	}
}

// refresh reads the member list and updates the learned endpoints. It returns false if it could not
// read the list or reach a member, so that the caller tries again soon.
func (f *memberFinder) refresh(ctx context.Context) (complete bool) {
	c := f.client
	cluster := f.cluster.Load()
	if f.originIdentity.cluster != cluster { // the learned endpoints belong to an earlier cluster
		f.origin = nil
		c.remove((*endpoint).isLearned)
	}
	ctx, cancel := context.WithTimeout(ctx, membersInterval)
	defer cancel()
	if !c.isConcord(ctx) { // etcd derives its IDs from the configuration, so two clusters can have the same ones
		return true
	}
	e := c.current.Load()
	var remote peer.Peer
	list, _, err := callEndpoint(ctx, e,
		func(ctx context.Context, conn *connection, opts ...grpc.CallOption) (*pb.MemberListResponse, error) {
			return pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true}, append(opts, grpc.Peer(&remote))...)
		})
	if err == nil && cluster == 0 {
		f.cluster.CompareAndSwap(0, list.Header.GetClusterId())
		cluster = f.cluster.Load()
	}
	if err != nil || list.Header.GetClusterId() != cluster {
		return false
	}
	if f.origin == nil {
		direct := f.setOrigin(ctx, e, remote.Addr, list)
		if !direct {
			return true
		}
	}
	c.remove(func(e *endpoint) bool {
		return e.isLearned() && !slices.ContainsFunc(list.Members, func(m *pb.Member) bool { return isEndpointOf(e, m) })
	})
	var searches sync.WaitGroup
	var missing atomic.Bool
	for _, m := range list.Members {
		all := c.endpoints()
		known := slices.IndexFunc(all, func(e *endpoint) bool { return isEndpointOf(e, m) })
		switch {
		case known >= 0:
			all[known].dialTimedOut.Store(nil) // one attempt per refresh is free
			all[known].conn.Load().Connect()   // so that a change of the endpoint needs no new connection
		case m.ID != f.originIdentity.member:
			searches.Go(func() {
				if !f.learn(ctx, identity{cluster: cluster, member: m.ID}, toAddrs(m.ClientURLs)) {
					missing.Store(true)
				}
			})
		}
	}
	searches.Wait()
	return !missing.Load()
}

func (e *endpoint) isLearned() bool { return e.learned != identity{} }

// isEndpointOf reports whether e is a client address of the member m. For an endpoint that the
// client has discovered by itself, the member ID must match too.
func isEndpointOf(e *endpoint, m *pb.Member) bool {
	if e.isLearned() && e.learned.member != m.ID {
		return false
	}
	return slices.Contains(toAddrs(m.ClientURLs), e.target)
}

// setOrigin reports whether the endpoint reaches a member directly. If so, it saves the endpoint in
// f.origin.
func (f *memberFinder) setOrigin(ctx context.Context, e *endpoint, remote net.Addr, list *pb.MemberListResponse) bool {
	tcp, ok := remote.(*net.TCPAddr)
	self := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.ID == list.Header.MemberId })
	if !ok || self < 0 {
		return false
	}
	// If the member does not advertise the connection's remote address, there is a proxy or NAT in
	// between. The client must not bypass it.
	for _, addr := range toAddrs(list.Members[self].ClientURLs) {
		if isAddress(ctx, addr, tcp) {
			f.origin = e
			f.originIdentity = identity{cluster: list.Header.ClusterId, member: list.Header.MemberId}
			f.originIsLocal = tcp.IP.IsLoopback()
			return true
		}
	}
	return false
}

// isAddress reports whether a connection's remote address matches a member's advertised client
// address.
func isAddress(ctx context.Context, advertised string, remote *net.TCPAddr) bool {
	host, port, err := net.SplitHostPort(advertised)
	_, remotePort, _ := net.SplitHostPort(remote.String())
	if err != nil || port != remotePort {
		return false
	}
	// Accept any loopback address. A member that listens on all interfaces is reachable there, but
	// does not advertise it.
	if remote.IP.IsLoopback() {
		return true
	}
	ips, _ := net.DefaultResolver.LookupIP(ctx, "ip", host) // an unknown name matches nothing
	return slices.ContainsFunc(ips, remote.IP.Equal)
}

// learn adds an endpoint for the member id, and reports whether it has succeeded. It uses the first
// address in addrs at which that member responds. The URL scheme comes from the client's
// configuration, so that a server cannot disable TLS.
func (f *memberFinder) learn(ctx context.Context, id identity, addrs []string) bool {
	scheme, _, _ := strings.Cut(f.origin.http.base, "://")
	for _, addr := range addrs {
		host, _, _ := net.SplitHostPort(addr)
		ip, _ := netip.ParseAddr(host)
		isLoopback := ip.IsLoopback() || host == "localhost"
		if isLoopback && !f.originIsLocal {
			continue // this is the loopback address of another machine
		}
		for _, cfg := range f.configs(scheme) {
			if e := f.connect(ctx, id, scheme+"://"+addr, cfg); e != nil {
				f.client.listMu.Lock()
				defer f.client.listMu.Unlock()
				f.client.addLearned(e)
				return true
			}
		}
	}
	return false
}

// configs returns the client configurations to try, in order, when connecting to a newly discovered
// member.
func (f *memberFinder) configs(scheme string) []*Config {
	own := &f.client.cfg
	if scheme != "https" {
		return []*Config{own}
	}
	// The members may share one certificate that lacks their IP addresses. So also try to verify it
	// against the host name of a configured endpoint.
	origin := f.origin.target
	shared := *own
	shared.LoadTLS = func() *tls.Config { return tlsFor(origin, own.tls()) }
	return []*Config{own, &shared}
}

// connect returns a new endpoint for the address. It returns nil if the expected member does not
// respond there.
func (f *memberFinder) connect(ctx context.Context, id identity, address string, cfg *Config) *endpoint {
	verify := func(ctx context.Context) error {
		if id.cluster != f.cluster.Load() {
			return errOtherMember
		}
		return f.checkIdentity(ctx, id, address, cfg)
	}
	// A firewall may drop the packets to this address, and the member may have another.
	impatient := *cfg
	impatient.socketTimeout = cfg.DialTimeout
	if f.checkIdentity(ctx, id, address, &impatient) != nil {
		return nil
	}
	e, err := f.client.newEndpoint(address, cfg, f.client.session)
	if err != nil {
		return nil
	}
	e.learned = id
	e.hosts = f.hosts
	// Check the member's identity again before each new connection, because another cluster can
	// take over the address.
	e.verify = verify
	e.conn.Load().Connect()
	return e
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

var errOtherMember = kv.Errorf(kv.Unavailable, "the address no longer belongs to this member of the cluster")

// checkIdentity returns an error unless the member with the given ID responds at the given address.
// It sends no token and no password.
func (f *memberFinder) checkIdentity(ctx context.Context, id identity, address string, cfg *Config) (err error) {
	e, err := f.client.newEndpoint(address, cfg, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, e.close()) }()
	e.hosts = f.hosts
	ctx, cancel := context.WithTimeout(ctx, cfg.handshakeTimeout)
	defer cancel()
	r, _, err := callOnce(ctx, e, unary(pb.NewAuthClient, pb.AuthClient.AuthStatus, new(pb.AuthStatusRequest)))
	if err != nil {
		if refused := e.dialError.Load(); refused != nil {
			return *refused
		}
		return err
	}
	responder := identity{cluster: r.Header.GetClusterId(), member: r.Header.GetMemberId()}
	if responder != id {
		return errOtherMember
	}
	return nil
}
