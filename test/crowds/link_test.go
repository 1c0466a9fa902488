package crowds

import (
	"net"
	"slices"
	"sync"
	"time"
)

// link is a network link that its connections share in equal parts.
type link struct {
	rate int // bytes per second

	mu     sync.Mutex
	freeAt time.Time
}

// linkPart is how many bytes a connection transfers before the others have their turn.
const linkPart = 16 << 10

// linkBurst is the unused time that the link makes up for, so that a late goroutine does not slow
// it.
const linkBurst = 200 * time.Millisecond

// carry waits until the link has transferred n bytes.
func (l *link) carry(n int) {
	l.mu.Lock()
	if earliest := time.Now().Add(-linkBurst); l.freeAt.Before(earliest) {
		l.freeAt = earliest
	}
	l.freeAt = l.freeAt.Add(time.Duration(n) * time.Second / time.Duration(l.rate))
	done := l.freeAt
	l.mu.Unlock()
	time.Sleep(time.Until(done))
}

type linkConn struct {
	net.Conn
	link *link
}

func (c linkConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), linkPart)])
	c.link.carry(n)
	return n, err
}

// Write pauses after each part, because a request header has only 5 s to arrive.
func (c linkConn) Write(p []byte) (written int, _ error) {
	for part := range slices.Chunk(p, linkPart) {
		n, err := c.Conn.Write(part)
		written += n
		if err != nil {
			return written, err
		}
		c.link.carry(n)
	}
	return written, nil
}
