package member

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/concord-kv/concord/internal/member/peercall"
)

// Default ports for connections from other members: 2380, 2480 and so on until 3280, then any free
// port.
const (
	defaultPeerPort = 2380
	peerPortStep    = 100
	peerPorts       = 10
)

// peerListener returns the listener for other members. The first call opens it.
func (n *Node) peerListener() (_ net.Listener, err error) {
	if n.cfg.PeerListener == nil {
		if n.cfg.Cluster.Name != "" {
			n.cfg.PeerListener, err = listenPeers(n.cfg.Cluster.Listen)
		} else {
			n.cfg.PeerListener, err = net.Listen("tcp", n.cfg.PeerAddr)
		}
	}
	if err != nil {
		n.cfg.PeerListener = nil
		return nil, fmt.Errorf("cannot listen for connections from other members: %w; use an address of this machine that no other process uses",
			err)
	}
	return n.cfg.PeerListener, nil
}

func listenPeers(addr string) (net.Listener, error) {
	if addr != "" {
		return net.Listen("tcp", addr)
	}
	for i := range peerPorts {
		if l, err := net.Listen("tcp", fmt.Sprintf(":%d", defaultPeerPort+i*peerPortStep)); err == nil {
			return l, nil
		}
	}
	return net.Listen("tcp", ":0")
}

// reopenListener prepares c for another attempt to start the member. The failed attempt has closed
// c.PeerListener.
func (c *Config) reopenListener() (err error) {
	switch l := c.PeerListener.(type) {
	case nil:
	case interface{ Again() (net.Listener, error) }:
		if c.PeerListener, err = l.Again(); err != nil {
			return fmt.Errorf("reopen the listener for other members: %w", err)
		}
	default:
		// Drop the closed listener. The next attempt to start the member opens a new one at the
		// same address.
		c.PeerListener = nil
		if c.Cluster.Name != "" {
			c.Cluster.Listen = l.Addr().String()
		} else {
			c.PeerAddr = l.Addr().String()
		}
	}
	return nil
}

// defaultName returns the host name, with the port if it is not the default port. Several members
// on one host therefore have different names, and a member has the same name again after its disk
// was lost.
func defaultName(listen net.Addr) string {
	host, err := os.Hostname()
	if err != nil || host == "" {
		host = "member"
	}
	host, _, _ = strings.Cut(host, ".")
	if addr, ok := listen.(*net.TCPAddr); ok && addr.Port != defaultPeerPort {
		return fmt.Sprintf("%s-%d", host, addr.Port)
	}
	return host
}

// unixPrefix is the start of a peer address that is the path of a Unix socket.
const unixPrefix = "unix://"

func (n *Node) dialPeer(ctx context.Context, addr string) (net.Conn, error) {
	return n.peerTLS.Dial(ctx, n.cfg.Host.Release.ownAddr(addr), n.dialHost)
}

// dialHost opens a connection without TLS. Its timeout is short, because TCP resends a lost SYN
// packet only after 1, 3 and 7 s (RFC 6298), and a new attempt succeeds sooner. The TLS handshake
// gets more time: on a busy machine, a new attempt would be just as slow.
func (n *Node) dialHost(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, peercall.Unit(n.cfg.ElectionTimeout))
	defer cancel()
	dial := n.cfg.Hooks.Dial
	if dial == nil {
		dial = dialAddr
	}
	if !n.usesResolver(addr) {
		return dial(ctx, addr)
	}
	conn, err := n.resolver.Dial(ctx, addr, dial)
	if err == nil {
		n.record.Dialed(addr, conn)
	}
	return conn, err
}

func (n *Node) usesResolver(addr string) bool {
	hookTakesNames := n.cfg.Hooks.Dial != nil && n.cfg.Hooks.LookupHost == nil
	return !hookTakesNames && !strings.HasPrefix(addr, unixPrefix)
}

// awaitLookup returns nil when dialPeer can connect to addr without waiting for a name server.
func (n *Node) awaitLookup(ctx context.Context, addr string) error {
	if !n.usesResolver(addr) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*peercall.Timeout(n.cfg.ElectionTimeout))
	defer cancel()
	return n.resolver.Await(ctx, n.cfg.Host.Release.ownAddr(addr))
}

func dialAddr(ctx context.Context, addr string) (net.Conn, error) {
	var dialer net.Dialer
	if path, isUnix := strings.CutPrefix(addr, unixPrefix); isUnix {
		return dialer.DialContext(ctx, "unix", path)
	}
	return dialer.DialContext(ctx, "tcp", addr)
}

// PeerScheme returns the scheme of peer URLs: "https" if members use TLS, otherwise "http".
func (n *Node) PeerScheme() string {
	if n.peerTLS != nil {
		return "https"
	}
	return "http"
}
