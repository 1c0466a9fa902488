package conn

import (
	"errors"
	"net"
	"sync"
	"time"
)

// retryTime is how long a client has to retry a TLS handshake that it has aborted. If the retry
// succeeds in time, the aborted handshake is not reported.
const retryTime = time.Second

// distrust tracks TLS handshakes that clients have aborted, so that 'concord doctor' reports them
// only if no retry succeeds. Browsers routinely abort and retry when the user has accepted an
// untrusted certificate.
type distrust struct {
	mu      sync.Mutex
	retries map[string]*bool // by IP address: whether a handshake has succeeded after the aborted one
}

// isAlertOfClient reports whether the client has aborted the handshake. Package tls has no type for
// this error.
func isAlertOfClient(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}

// recordUnlessRetried calls record() to report an aborted TLS handshake, after waiting retryTime in
// the background. If the same host completes a handshake meanwhile, the abort was harmless and is
// not reported.
func (d *distrust) recordUnlessRetried(remote net.Addr, record func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.retries == nil {
		d.retries = map[string]*bool{}
	}
	host := hostOf(remote)
	retried := d.retries[host]
	if retried == nil {
		retried = new(bool)
		d.retries[host] = retried
	}
	time.AfterFunc(retryTime, func() {
		d.mu.Lock()
		refused := !*retried
		if d.retries[host] == retried {
			delete(d.retries, host)
		}
		d.mu.Unlock()
		if refused {
			record()
		}
	})
}

// retried notes a successful handshake.
func (d *distrust) retried(remote net.Addr) {
	d.mu.Lock()
	defer d.mu.Unlock()
	host := hostOf(remote)
	if retried := d.retries[host]; retried != nil {
		*retried = true
		delete(d.retries, host)
	}
}

func hostOf(a net.Addr) string {
	host, _, _ := net.SplitHostPort(a.String()) // empty for a Unix socket
	return host
}
