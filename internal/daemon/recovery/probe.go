package recovery

import (
	"context"
	"crypto/tls"
	"errors"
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
	// A member without a leader responds only after three election timeouts.
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout(cfg.ElectionTimeout))
	defer cancel()
	dialTimeout := 2 * peercall.Unit(cfg.ElectionTimeout)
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
		for _, addr := range m.PeerAddrs {
			probes.Go(func() { record(member.AskPeer(ctx, cfg, cluster, addr)) })
		}
		for _, addr := range m.ClientAddrs {
			if strings.Contains(addr, "://") {
				probes.Go(func() { record(probeClientAddr(ctx, cluster, addr, dialTimeout), nil) })
				continue
			}
			probes.Go(func() { record(probeClientAddr(ctx, cluster, "http://"+addr, dialTimeout), nil) })
			probes.Go(func() { record(probeClientAddr(ctx, cluster, "https://"+addr, dialTimeout), nil) })
		}
	}
	probes.Wait()
	return states, failed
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
