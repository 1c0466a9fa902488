package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
)

// Proxy forwards the connections between members, so that a test can cut them. It listens on
// one address per member, which replaces the member's own address in --peers.
//
// During a cut, the proxy holds back all data and does not close connections. For the members, this
// is a network that loses packets, which TCP sends again after the cut.
type Proxy struct {
	entries   []*entry
	forClient bool // the connections come from one client instead of members

	mu            sync.Mutex // guards all following fields
	changed       sync.Cond
	closed        bool
	members       map[uint64]int // index of each member by its member ID
	isolated      int            // index of the isolated member, or noMember
	cutIn, cutOut bool           // whether data to and from the isolated member is held
	conns         map[net.Conn]bool

	group sync.WaitGroup
}

// entry accepts the connections to one member.
type entry struct {
	listener net.Listener
	member   int
	target   string // the member's own address
}

const (
	noMember = -1
	// TheClient can be passed to [Proxy.Cut] instead of a member index, to disconnect the client.
	// The proxy must come from [NewClientProxy].
	TheClient = -2
)

// NewProxy creates an entry for each address.
func NewProxy(targets []string) (*Proxy, error) { return newProxy(targets, false) }

// NewClientProxy creates a proxy between one client and the given client addresses of the members.
func NewClientProxy(targets []string) (*Proxy, error) { return newProxy(targets, true) }

func newProxy(targets []string, forClient bool) (_ *Proxy, err error) {
	p := &Proxy{forClient: forClient, members: map[uint64]int{}, isolated: noMember, conns: map[net.Conn]bool{}}
	p.changed.L = &p.mu
	defer func() {
		if err != nil {
			p.Close()
		}
	}()
	for i, target := range targets {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		e := &entry{l, i, target}
		p.entries = append(p.entries, e)
		p.group.Go(func() { p.accept(e) })
	}
	return p, nil
}

// Addr returns the address at which the proxy accepts connections to a member.
func (p *Proxy) Addr(member int) string { return p.entries[member].listener.Addr().String() }

// SetID registers a member ID, which the proxy needs to identify connections from this member.
func (p *Proxy) SetID(id uint64, member int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.members[id] = member
}

// Cut isolates a member from all other members. If the argument "in" is true, the proxy holds back
// the data that is sent to the member. If "out" is true, it holds back the data that the member
// sends.
func (p *Proxy) Cut(member int, in, out bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isolated, p.cutIn, p.cutOut = member, in, out
	p.changed.Broadcast()
}

// Heal ends the network partition that [Proxy.Cut] has started, and forwards the data that was held
// back.
func (p *Proxy) Heal() { p.Cut(noMember, false, false) }

// route identifies the two members of a connection.
type route struct {
	fromID uint64 // member ID; its index can become known after the start of the connection
	to     int
}

// isCut reports whether the proxy currently blocks data from the member that opened a connection.
// If the argument "back" is true, it checks the opposite direction.
func (p *Proxy) isCut(r route, back bool) bool {
	if p.isolated == noMember {
		return false
	}
	from, known := p.members[r.fromID]
	if p.forClient {
		from = TheClient
	} else if !known {
		from = noMember
	}
	to := r.to
	if back {
		from, to = to, from
	}
	return p.cutIn && p.isolated == to || p.cutOut && p.isolated == from
}

// wait blocks while the traffic on the route r is cut off. It returns false if the proxy is closed.
func (p *Proxy) wait(r route, back bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.isCut(r, back) && !p.closed {
		p.changed.Wait()
	}
	return !p.closed
}

// add registers a connection, so that it is closed together with the proxy. It returns false if the
// proxy is already closed.
func (p *Proxy) add(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		_ = c.Close() // unused
		return false
	}
	p.conns[c] = true
	return true
}

// closeConns closes connections and removes them from p.conns.
func (p *Proxy) closeConns(conns ...net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range conns {
		_ = c.Close() // the other end may be closed
		delete(p.conns, c)
	}
}

// Close closes all connections, discards the data that is held back by a simulated partition, and
// waits until all goroutines have ended.
func (p *Proxy) Close() {
	p.mu.Lock()
	p.closed = true
	for c := range p.conns {
		_ = c.Close() // the goroutine that uses it ends
	}
	p.changed.Broadcast()
	p.mu.Unlock()
	for _, e := range p.entries {
		_ = e.listener.Close() // accept returns
	}
	p.group.Wait()
}

func (p *Proxy) accept(e *entry) {
	for {
		c, err := e.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err == nil && p.add(c) {
			p.group.Go(func() { p.forward(e, c) })
		}
	}
}

// The first message on a connection between members has three fields of 8 bytes each: a preamble,
// the cluster ID and the sender's member ID. See "hello" in package internal/cluster/transport.
const (
	helloSize      = 24
	helloMemberPos = 16
)

func (p *Proxy) forward(e *entry, from net.Conn) {
	r := route{to: e.member}
	var hello []byte
	if !p.forClient {
		hello = make([]byte, helloSize)
		if _, err := io.ReadFull(from, hello); err != nil {
			p.closeConns(from)
			return
		}
		r.fromID = binary.LittleEndian.Uint64(hello[helloMemberPos:])
	}
	if !p.wait(r, false) {
		p.closeConns(from)
		return
	}
	to, err := net.Dial("tcp", e.target)
	if err != nil || !p.add(to) {
		p.closeConns(from)
		return
	}
	ended := make(chan struct{}, 2)
	p.group.Go(func() {
		copyData(to, io.MultiReader(bytes.NewReader(hello), from), func() bool { return p.wait(r, false) })
		ended <- struct{}{}
	})
	p.group.Go(func() {
		copyData(from, to, func() bool { return p.wait(r, true) })
		ended <- struct{}{}
	})
	<-ended
	// During a simulated partition, also delay the closing of the connection, as the network would.
	p.wait(r, false)
	p.wait(r, true)
	p.closeConns(from, to)
}

// copyData copies data until one side is closed. It calls the function wait before each write, and
// ends if that function returns false.
func copyData(to io.Writer, from io.Reader, wait func() bool) {
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if !wait() {
			return
		}
		if _, writeErr := to.Write(buf[:n]); err != nil || writeErr != nil {
			return
		}
	}
}
