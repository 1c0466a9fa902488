package recovery

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/kv"
)

// probeMembers returns the state of each member of a cluster. It tries both the peer addresses and
// the client addresses, because either can fail: a peer address can require the cluster secret, and
// a client address can be unreachable from this machine.
func probeMembers(ctx context.Context, cfg member.Config, cluster kv.ClusterID, members []kv.Member) ([]member.PeerState, error) {
	states := make([]member.PeerState, len(members))
	var mu sync.Mutex
	var failed error
	var probes sync.WaitGroup
	for i, m := range members {
		record := func(state member.PeerState, err error) {
			mu.Lock()
			defer mu.Unlock()
			states[i] = max(states[i], state)
			if err != nil {
				failed = err
			}
		}
		askPeer := func(ctx context.Context, addr string) { record(member.AskPeer(ctx, cfg, cluster, addr)) }
		askClient := func(scheme string) func(context.Context, string) {
			return func(ctx context.Context, addr string) {
				record(probeClientAddr(ctx, cluster, scheme+"://"+addr, 2*peercall.Unit(cfg.ElectionTimeout)), nil)
			}
		}
		probe := func(addr string, ask func(context.Context, string)) {
			probes.Go(func() {
				addrs, err := resolve(ctx, net.DefaultResolver, addr)
				if err != nil {
					record(member.PeerUnknown, nil)
				}
				for _, addr := range addrs {
					probes.Go(func() {
						// A member without a leader responds only after three election timeouts.
						ctx, cancel := context.WithTimeout(ctx, peercall.Timeout(cfg.ElectionTimeout))
						defer cancel()
						ask(ctx, addr)
					})
				}
			})
		}
		for _, addr := range m.PeerAddrs {
			probe(addr, askPeer)
		}
		for _, addr := range m.ClientAddrs {
			if scheme, rest, hasScheme := strings.Cut(addr, "://"); hasScheme {
				probe(rest, askClient(scheme))
				continue
			}
			probe(addr, askClient("http"))
			probe(addr, askClient("https"))
		}
	}
	probes.Wait()
	return states, failed
}

// lookupTimeout allows for several dead name servers, each of which delays a lookup by 5 s.
const lookupTimeout = 30 * time.Second

// resolve returns the addresses at which to ask the member at addr: addr itself, which a proxy may
// need, and its IP addresses, which a slow name server cannot delay. A name that does not exist has
// none. After an error, it is unknown whether the member runs.
func resolve(ctx context.Context, resolver *net.Resolver, addr string) ([]string, error) {
	host, port, err := net.SplitHostPort(addr)
	_, ipErr := netip.ParseAddr(host)
	isName := err == nil && host != "" && ipErr != nil && !strings.HasPrefix(addr, "unix://")
	if !isName {
		return []string{addr}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	ips, err := resolver.LookupIPAddr(ctx, host)
	if lookup, ok := errors.AsType[*net.DNSError](err); ok && lookup.IsNotFound {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	addrs := []string{addr}
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip.String(), port))
	}
	return addrs, nil
}

// probeClientAddr finds out whether the member at endpoint is running and has a leader. It uses a
// request that needs no credentials, and succeeds only with a quorum.
func probeClientAddr(ctx context.Context, cluster kv.ClusterID, endpoint string, dialTimeout time.Duration) member.PeerState {
	cfg := client.Config{Endpoints: []string{endpoint}, ClusterID: cluster, DialTimeout: dialTimeout, ConnectTimeout: dialTimeout}
	if strings.HasPrefix(endpoint, "https://") {
		// The certificate cannot be verified, because the data directory does not contain the
		// certificate authority. This is safe: the request contains no secret, and a forged
		// response can only prevent the recovery.
		cfg.TLS = &tls.Config{InsecureSkipVerify: true}
	}
	c, err := client.New(cfg)
	if err != nil {
		return member.PeerAbsent
	}
	defer c.Close()
	switch _, err := c.AuthStatus(ctx); {
	case err == nil:
		return member.PeerWithLeader
	case errors.Is(err, kv.ErrNoLeader):
		return member.PeerWithoutLeader
	}
	return member.PeerAbsent
}
