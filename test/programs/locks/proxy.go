//go:build unix

package main

import (
	"io"
	"net"
	"sync"
)

// proxy forwards the connections of one worker to a member. While it is cut, it transfers no data and
// closes no connection, like a network that loses all packets.
type proxy struct {
	listener net.Listener
	target   string

	mu      sync.Mutex // guards the following fields
	changed sync.Cond
	cut     bool
	closed  bool
	conns   []net.Conn

	group sync.WaitGroup
}

func newProxy(target string) (*proxy, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &proxy{listener: l, target: target}
	p.changed.L = &p.mu
	p.group.Go(p.accept)
	return p, nil
}

func (p *proxy) addr() string { return p.listener.Addr().String() }

// set changes the fields cut and closed.
func (p *proxy) set(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	p.changed.Broadcast()
}

func (p *proxy) accept() {
	for {
		from, err := p.listener.Accept()
		if err != nil {
			return // closed
		}
		p.group.Go(func() { p.connect(from) })
	}
}

// connect dials the member for an accepted connection and forwards data in both directions.
func (p *proxy) connect(from net.Conn) {
	defer from.Close()
	if !p.wait(from) {
		return
	}
	to, err := net.Dial("tcp", p.target)
	if err != nil {
		return // the member is not running
	}
	defer to.Close()
	if !p.wait(to) {
		return
	}
	var both sync.WaitGroup
	for _, pair := range [][2]net.Conn{{from, to}, {to, from}} {
		both.Go(func() {
			_, _ = io.Copy(gate{p, pair[1]}, pair[0]) // the worker sees the end of the connection
			_ = pair[0].Close()
			_ = pair[1].Close()
		})
	}
	both.Wait()
}

// wait blocks while forwarding is interrupted. It returns false if the proxy is closed. If its
// argument is not nil, wait also registers this connection, so that it is closed together with the
// proxy.
func (p *proxy) wait(add net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.cut && !p.closed {
		p.changed.Wait()
	}
	if add != nil {
		p.conns = append(p.conns, add)
	}
	return !p.closed
}

// gate is a writer that blocks while the proxy simulates a network interruption.
type gate struct {
	proxy *proxy
	conn  net.Conn
}

func (g gate) Write(b []byte) (int, error) {
	if !g.proxy.wait(nil) {
		return 0, net.ErrClosed
	}
	return g.conn.Write(b)
}

func (p *proxy) close() {
	_ = p.listener.Close()
	p.set(func() {
		p.closed = true
		for _, c := range p.conns {
			_ = c.Close()
		}
	})
	p.group.Wait()
}
