package conn

import (
	"errors"
	"fmt"
	"net"
	"sync"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
)

// distrust counts the open TLS connections of each host. A browser whose user has accepted an
// untrusted certificate keeps aborting handshakes while its other connections work.
type distrust struct {
	mu   sync.Mutex
	open map[string]int // by IP address
}

// isAlertOfClient reports whether the client has aborted the handshake. Package tls has no type for
// this error.
func isAlertOfClient(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}

// add changes the number of open connections of a host, and returns it.
func (d *distrust) add(remote net.Addr, change int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open == nil {
		d.open = map[string]int{}
	}
	host := hostOf(remote)
	d.open[host] += change
	count := d.open[host]
	if count == 0 {
		delete(d.open, host)
	}
	return count
}

// abortedReason is the reason of the refusal for a handshake that the client has aborted.
const abortedReason = "ABORTED_HANDSHAKE"

// handshakeSucceeded withdraws the aborted handshakes of a host. Call closed when the connection
// ends.
func (s *Splitter) handshakeSucceeded(remote net.Addr) (closed func()) {
	s.distrust.add(remote, 1)
	s.cfg.Limits.Withdraw(remote, abortedReason)
	return func() { s.distrust.add(remote, -1) }
}

// handshakeFailed counts a TLS error for 'concord doctor'.
func (s *Splitter) handshakeFailed(remote net.Addr, err error) {
	cause, next := explainHandshake(err)
	r := &diagnosis.Refusal{
		Reason: "CONNECTION", What: "connections", Kind: kinds.Refusals, Cause: fmt.Sprintf("%s (%.280v)", cause, err), Next: next,
	}
	switch {
	case isHelloCheck(err):
		r.Kind = kinds.StrayRequests
	case isAlertOfClient(err) && s.distrust.add(remote, 0) > 0: // a browser, or another program behind a proxy
		r.Kind = kinds.StrayRequests
		r.Reason = abortedReason
	case isAlertOfClient(err):
		r.Reason = abortedReason
	}
	s.cfg.Limits.Refused(remote, r)
}

func hostOf(a net.Addr) string {
	host, _, _ := net.SplitHostPort(a.String()) // empty for a Unix socket
	return host
}
