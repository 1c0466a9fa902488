package transport

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/cluster/channel"
)

// Channel selects one of the three connections to a peer.
type Channel = channel.Kind

// The channels; see package channel.
const (
	Control = channel.Control
	Append  = channel.Append
	Bulk    = channel.Bulk

	channels = 3
)

// Handler receives messages, streams, calls and connection events. The methods are called
// concurrently from the goroutines of the connections, with the exceptions stated below.
type Handler interface {
	// Receive handles a message. Calls for one peer and channel are made one at a time, in the
	// order in which the messages were sent. While Receive blocks, the queue of the sender fills
	// up. The handler owns payload. A small payload can share a buffer of up to 256 KiB with
	// others, so copy it if you keep it for a long time.
	Receive(from uint64, ch Channel, payload []byte)
	// ReceiveStream handles a stream from a peer. If it returns an error, the peer receives that
	// error. r returns io.EOF only after all data was read. The handler owns the argument "header",
	// and may keep it.
	ReceiveStream(from uint64, header []byte, r io.Reader) error
	// ReceiveCall handles a call. The parameter from is the network address of the caller, which is
	// not necessarily a member of the cluster. If ReceiveCall returns an error, the text of the
	// error is sent to the caller.
	ReceiveCall(from string, payload []byte) ([]byte, error)
	// PeerUp reports that messages can be sent to a peer.
	PeerUp(id uint64)
	// PeerDown reports immediately that a connection to or from a peer was lost. Queued messages to
	// this peer are lost, too. It is called once per loss, even if several connections fail. PeerUp
	// follows when the connection is restored.
	//
	// PeerDown is not called in these cases:
	//   - The transport has closed the connection itself, in RemovePeer or at the end of Run.
	//   - The peer, without a restart, has replaced its link to this member before this member
	//     detected the loss.
	//   - The peer has closed a new link before this member received any data on it.
	//
	// PeerUp and PeerDown of one peer are called one at a time. They must not block, and must not
	// call SetPeer or RemovePeer.
	PeerDown(id uint64)
}

// Config configures a Transport. ID, Listener, Dial and Handler are required.
type Config struct {
	// ID is the ID of this member, never 0. Cluster is the ID of its cluster. If Cluster is 0, the
	// transport handles only single requests (see [Transport.Call]) until SetCluster sets a cluster
	// ID.
	ID, Cluster uint64
	// Scope is a label that distinguishes a cluster from a copy of it, which has the same IDs and
	// keys. Two processes with different scopes reject all connections from each other. A process
	// with an empty scope can connect to any scope.
	Scope string
	// Listener accepts connections. Run closes it.
	Listener net.Listener
	// Dial connects to an address passed to SetPeer or Call. It must return when its context ends.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Handler receives messages, streams, calls and connection events.
	Handler Handler
	// Logger is optional; default none.
	Logger *slog.Logger
	// HandshakeFailed is called if a process connects with another protocol, secret or certificate.
	// It may be nil, and must not block.
	HandshakeFailed func(from net.Addr, err error)
	// RoundTrip receives each measured round-trip time to a peer, several per second; optional. It
	// must not block.
	RoundTrip func(peer uint64, d time.Duration)
	// IsOptional reports whether this member can work without the peer; see [PeerStatus.Dormant].
	// If it is nil, no peer is optional. It must not block.
	IsOptional func(peer uint64) bool
	// PeerTimeout is the time without a response on the Control channel after which a peer counts
	// as lost; default 3 s. Pings are sent six times per PeerTimeout. PeerTimeout should not be
	// shorter than Raft's election timeout, so that Raft detects failures first.
	PeerTimeout time.Duration
	// DialTimeout limits a call of Dial; default 1 s.
	DialTimeout time.Duration
	// HandshakeTimeout limits the handshake of a connection; default 5 s.
	HandshakeTimeout time.Duration
	// CallTimeout limits a call on both sides; default 5 s.
	CallTimeout time.Duration
	// StreamTimeout is the time without progress after which a stream fails; default 10 s.
	StreamTimeout time.Duration
	// MaxMessage is the maximum message size in bytes. The default of 72 MiB is enough for a
	// request of 64 MiB with its keys and headers.
	MaxMessage int
	// MaxCall is the maximum size in bytes of the request and of the response of [Transport.Call].
	// It also limits the header of a stream. The default is 1 MiB.
	MaxCall int
	// QueueBytes is the maximum size of each send queue for the channels Append and Bulk (one queue
	// per peer and channel). The limit for Control is a sixteenth of QueueBytes. An empty queue
	// accepts one message of any allowed size. The default is MaxMessage plus 48 MiB, so that the
	// queue can hold the largest message in addition to the entries that Raft has sent without an
	// acknowledgement. Otherwise, the message would be dropped, and Raft would send all these
	// entries again.
	QueueBytes int
	// MaxPeers is the maximum number of members with inbound connections; default 128. Members that
	// SetPeer has added are always accepted.
	MaxPeers int
}

// Errors of Transport, in addition to network errors and [RejectedError].
var (
	ErrUnknownPeer = errors.New("transport: unknown peer; it was never added or has been removed")
	ErrTooLarge    = errors.New("transport: message too large")
	ErrClosed      = errors.New("transport: the transport is closed, or this peer was removed")
)

// Limits for connections from processes that have not proved that they are members.
const (
	maxHandshakes = 128
	maxCalls      = 64
	maxStreams    = 16
)

func (c Config) withDefaults() Config {
	def := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	def(&c.PeerTimeout, 3*time.Second)
	def(&c.DialTimeout, time.Second)
	def(&c.HandshakeTimeout, 5*time.Second)
	def(&c.CallTimeout, 5*time.Second)
	def(&c.StreamTimeout, 10*time.Second)
	size := func(n *int, v int) {
		if *n == 0 {
			*n = v
		}
	}
	size(&c.MaxMessage, 72<<20)
	size(&c.MaxCall, 1<<20)
	size(&c.QueueBytes, c.MaxMessage+48<<20)
	size(&c.MaxPeers, 128)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

func (c Config) queueBytes(ch Channel) int {
	if ch == Control {
		return max(c.QueueBytes/16, 1)
	}
	return c.QueueBytes
}

// Transport connects a member with its peers. All methods may be called concurrently,
// before, during and after Run.
type Transport struct {
	// Set by New, then read only.
	cfg         Config
	incarnation uint64
	scope       uint32
	start       time.Time

	// Any goroutine may read these.
	cluster  atomic.Uint64
	peers    atomic.Pointer[map[uint64]*peer] // copied on write; mu is held for writes
	lastLink atomic.Uint64                    // sequence number of the newest link, inbound or outbound

	handshakes, calls, streams semaphore

	mu         sync.Mutex
	runCtx     context.Context // context of Run; nil before Run
	goroutines sync.WaitGroup
	removed    map[uint64]bool
	separated  []uint64 // see Separate
	inbound    map[uint64]*inboundLink
	conns      map[net.Conn]uint64 // accepted connections and their peer ID; 0 before the handshake

	logMu  sync.Mutex
	logged map[string]time.Duration // time of the last message about a problem; at most maxLogged

	// Written by the goroutines of inbound connections, read by any goroutine.
	clusterCaller atomic.Pointer[ClusterCaller]
}

// New returns a Transport. Before Run is called, only the method Call works.
func New(cfg Config) *Transport {
	t := &Transport{
		cfg: cfg.withDefaults(), incarnation: rand.Uint64(), scope: scopeChecksum(cfg.Scope), start: time.Now(),
		handshakes: make(semaphore, maxHandshakes), calls: make(semaphore, maxCalls), streams: make(semaphore, maxStreams),
		removed: map[uint64]bool{}, inbound: map[uint64]*inboundLink{}, conns: map[net.Conn]uint64{},
		logged: map[string]time.Duration{},
	}
	t.cluster.Store(cfg.Cluster)
	t.peers.Store(&map[uint64]*peer{})
	return t
}

// SetCluster sets the cluster ID of a member that started without one. Then the transport
// connects to the peers.
func (t *Transport) SetCluster(id uint64) {
	t.cluster.Store(id)
	for _, p := range *t.peers.Load() {
		p.retry()
	}
}

// Run accepts connections and maintains links to the peers until ctx ends. It returns
// after all its goroutines have ended and all connections are closed. It returns the
// error of the listener, or nil. Run may be called only once.
func (t *Transport) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t.mu.Lock()
	t.runCtx = ctx
	for _, p := range *t.peers.Load() {
		t.startPeer(p)
	}
	t.mu.Unlock()
	closed := make(chan struct{})
	context.AfterFunc(ctx, func() {
		defer close(closed)
		t.closeAll()
	})

	err := t.accept(ctx)
	if ctx.Err() != nil {
		err = nil
	}
	cancel()
	<-closed     // wait, because a second Close of the listener would return while its address is still in use
	t.closeAll() // also close the connections that were accepted in the meantime
	t.goroutines.Wait()
	return err
}

// closeAll closes the listener and all connections. It closes outbound links last, so
// that no peer reconnects while this member still accepts connections.
func (t *Transport) closeAll() {
	t.cfg.Listener.Close()
	t.mu.Lock()
	defer t.mu.Unlock()
	for conn := range t.conns {
		conn.Close()
	}
	for _, p := range *t.peers.Load() {
		p.cancel()
	}
}

// findPeer returns the peer with this ID, or nil. It needs no lock.
func (t *Transport) findPeer(id uint64) *peer { return (*t.peers.Load())[id] }

// startPeer starts the goroutine of p if Run is active. mu must be held.
func (t *Transport) startPeer(p *peer) {
	switch {
	case t.runCtx == nil:
	case t.runCtx.Err() != nil:
		p.cancel()
	default:
		t.goroutines.Go(p.run)
	}
}

// SetPeer adds the peer id or changes its addresses. The transport uses the first address that
// works. An existing connection is not closed. If there are no addresses, the transport only
// accepts connections from this peer. SetPeer also allows a peer again that RemovePeer has removed.
func (t *Transport) SetPeer(id uint64, addrs ...string) {
	if id == t.cfg.ID || id == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.removed, id)
	addrs = slices.Clone(addrs)
	if p := t.findPeer(id); p != nil {
		if old := p.addrs.Swap(&addrs); !slices.Equal(*old, addrs) {
			p.retry()
		}
		return
	}
	p := newPeer(t, id, addrs)
	next := maps.Clone(*t.peers.Load())
	next[id] = p
	t.peers.Store(&next)
	t.startPeer(p)
}

// RemovePeer closes all connections with a peer and rejects new ones until SetPeer is
// called for it.
func (t *Transport) RemovePeer(id uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removed[id] = true
	if p := t.findPeer(id); p != nil {
		next := maps.Clone(*t.peers.Load())
		delete(next, id)
		t.peers.Store(&next)
		p.cancel()
	}
	t.closeInbound(id)
}

// Separate makes the transport reject the given members, and all unknown members. Use it after a
// disaster recovery, because the old cluster may still run with the same cluster ID.
//
// Rejected members receive [OtherHistory] rather than [Removed], so that they do not think that
// their own cluster has removed them.
func (t *Transport) Separate(removed []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.separated = slices.Clone(removed)
	for _, from := range t.conns {
		if from != 0 && t.inOtherHistory(from) {
			t.closeInbound(from)
		}
	}
}

// inOtherHistory reports whether a disaster recovery has left the given member out of this cluster;
// see [Transport.Separate]. mu must be held.
func (t *Transport) inOtherHistory(id uint64) bool {
	if len(t.separated) == 0 {
		return false
	}
	// After a disaster recovery, assume that an unknown member belongs to the old cluster, which
	// may still be running.
	unknown := !t.removed[id] && t.findPeer(id) == nil
	return unknown || slices.Contains(t.separated, id)
}

// closeInbound closes the connections that a member has opened. mu must be held.
func (t *Transport) closeInbound(id uint64) {
	if l := t.inbound[id]; l != nil {
		l.closeConns()
	}
	for conn, from := range t.conns {
		if from == id {
			conn.Close()
		}
	}
}

// Send queues a message and never blocks. It returns false if the message was dropped,
// because the peer is not connected, the queue is full or the message exceeds MaxMessage.
// The caller should then report the peer as unreachable to Raft. If it returns true, the
// message is sent unless the connection is lost, which PeerDown reports. The payload must
// not be changed afterwards. The same payload may be passed to Send for several peers.
func (t *Transport) Send(to uint64, ch Channel, payload []byte) bool {
	p := t.findPeer(to)
	if p == nil || ch >= channels || len(payload) > t.cfg.MaxMessage {
		return false
	}
	l := p.link.Load()
	if l != nil && l.queues[ch].put(kindMessage, payload) {
		return true
	}
	p.dropped.Add(1)
	if ch == Control {
		p.droppedControl.Add(1)
	}
	return false
}

// PeerStatus is the state of the connection to a peer.
type PeerStatus struct {
	ID uint64
	// Connected reports whether messages can be sent.
	Connected bool
	// Addr is the address to which this member is connected, or "".
	Addr string
	// Inbound reports whether the peer is connected to this member.
	Inbound bool
	// Rival is set while a second process keeps trying to connect with the ID of the peer.
	Rival *Rival
	// RoundTrip is the last measured round-trip time; 0 if there is none.
	RoundTrip time.Duration
	// Distance is a smoothed round-trip time. It follows a lower measurement immediately, but rises
	// only gradually after higher measurements, so that a busy peer does not appear to be far away.
	Distance time.Duration
	// Silent is the time since the last response of the peer. If the peer has never responded, it
	// is the time since the peer was added.
	Silent time.Duration
	// HasResponded reports whether the peer has responded since it was added.
	HasResponded bool
	// Dormant means that an optional peer has been absent for so long that the transport rarely
	// calls it. A connection from that peer, or a new address, causes a call at once.
	Dormant bool
	// Queued is the number of bytes in the send queue of each Channel.
	Queued [channels]int64
	// Dropped is the number of messages that Send has dropped. DroppedControl counts only those on
	// the Control channel.
	Dropped, DroppedControl uint64
	// Sent and Received count the bytes of the messages exchanged with this peer. They exclude TLS
	// overhead, data streams such as snapshots, and request-response calls.
	Sent, Received uint64
	// Cuts counts the connections that broke while the peer was responding, and that were not
	// ended by its restart. CutErr is the error of the last one.
	Cuts   uint64
	CutErr error
	// Err is the error of the last attempt to connect, or nil.
	Err error
}

// Peers returns the state of all peers, ordered by ID.
func (t *Transport) Peers() []PeerStatus {
	peers := *t.peers.Load()
	out := make([]PeerStatus, 0, len(peers))
	for _, id := range slices.Sorted(maps.Keys(peers)) {
		out = append(out, peers[id].status())
	}
	return out
}

// Peer returns the state of one peer. For an unknown peer, it returns the zero value and false.
func (t *Transport) Peer(id uint64) (PeerStatus, bool) {
	p := t.findPeer(id)
	if p == nil {
		return PeerStatus{}, false
	}
	return p.status(), true
}

// inboundFrom returns [PeerStatus.Inbound] and [PeerStatus.Rival].
func (t *Transport) inboundFrom(from uint64) (bool, *Rival) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.inbound[from]
	if l == nil || l.closed {
		return false, nil
	}
	return true, l.currentRival()
}

// SourceOf returns an IP address from which a peer is connected, or the zero value.
func (t *Transport) SourceOf(id uint64) netip.Addr {
	t.mu.Lock()
	defer t.mu.Unlock()
	for conn, from := range t.conns { // any order will do
		if remote, ok := conn.RemoteAddr().(*net.TCPAddr); ok && from == id {
			return remote.AddrPort().Addr().Unmap()
		}
	}
	return netip.Addr{}
}

// ReachedAt returns the IP addresses of this machine to which peers are connected.
func (t *Transport) ReachedAt() (ips []netip.Addr) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for conn, from := range t.conns {
		if local, ok := conn.LocalAddr().(*net.TCPAddr); ok && from != 0 {
			ips = append(ips, local.AddrPort().Addr().Unmap())
		}
	}
	return ips
}

// Receiving reports whether messages from the given peer arrive slowly on the Append channel, and a
// part of them has arrived during the last period of length d.
func (t *Transport) Receiving(from uint64, d time.Duration) bool {
	p := t.findPeer(from)
	return p != nil && p.appends.isSlow(t.now(), t.slowArrival(), d)
}

// AwaitsRest reports whether a slow message from the given peer is incomplete on the Append
// channel. Unlike Receiving, it stays true during a long pause between two parts.
func (t *Transport) AwaitsRest(from uint64) bool {
	p := t.findPeer(from)
	return p != nil && p.appends.isUnfinished(t.now(), t.slowArrival())
}

func (t *Transport) slowArrival() time.Duration { return t.cfg.PeerTimeout / slowArrivalDivisor }

// now returns the time since the Transport was created. Pings contain this time.
func (t *Transport) now() time.Duration { return time.Since(t.start) }

type semaphore chan struct{}

func (g semaphore) tryAcquire() bool {
	select {
	case g <- struct{}{}:
		return true
	default:
		return false
	}
}

func (g semaphore) release() { <-g }
