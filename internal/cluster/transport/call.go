package transport

import (
	"cmp"
	"context"
	"errors"
	"net"
	"time"
)

// Call sends a request of at most MaxCall bytes to the process at addr, which need not be
// a member of this cluster. It returns the response of [Handler].ReceiveCall in that
// process, or its error as a [RemoteError]. A call takes at most [Config].CallTimeout.
func (t *Transport) Call(ctx context.Context, addr string, payload []byte) ([]byte, error) {
	if len(payload) > t.cfg.MaxCall {
		return nil, ErrTooLarge
	}
	ctx, cancel := context.WithTimeout(ctx, t.cfg.CallTimeout)
	defer cancel()
	h := t.hello(0)
	h.purpose = purposeCall
	conn, _, err := t.dial(ctx, addr, h)
	if err != nil {
		return nil, contextError(ctx, err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := writeFrame(conn, kindRequest, payload); err != nil {
		return nil, contextError(ctx, err)
	}
	response, err := readResponse(conn, max(t.cfg.MaxCall, maxErrorText))
	var remote *RemoteError
	if err != nil && !errors.As(err, &remote) {
		return nil, contextError(ctx, err)
	}
	return response, err
}

// Probe returns nil if a peer accepts a new connection at one of its addresses, and otherwise the
// error of the first address. It does not affect the established connections.
func (t *Transport) Probe(ctx context.Context, id uint64) (failure error) {
	p := (*t.peers.Load())[id]
	if p == nil {
		return errNoAddress
	}
	for _, addr := range *p.addrs.Load() {
		err := t.probeAddr(ctx, addr, id)
		if err == nil {
			return nil
		}
		failure = cmp.Or(failure, err)
	}
	return cmp.Or(failure, errNoAddress)
}

func (t *Transport) probeAddr(ctx context.Context, addr string, id uint64) error {
	ctx, cancel := context.WithTimeout(ctx, t.cfg.HandshakeTimeout)
	defer cancel()
	h := t.hello(0)
	h.purpose = purposeCall
	conn, w, err := t.dial(ctx, addr, h)
	if err != nil {
		return err
	}
	conn.Close()
	if w.id != id {
		return &RejectedError{Reason: WrongMember, Addr: addr, ID: w.id, WantID: id}
	}
	return nil
}

func (t *Transport) serveCall(conn net.Conn) error {
	if err := conn.SetDeadline(time.Now().Add(t.cfg.CallTimeout)); err != nil {
		return err
	}
	r := frameReader{r: conn, max: t.cfg.MaxCall}
	k, payload, err := r.next()
	if err != nil || k != kindRequest {
		return errors.Join(err, errUnexpected)
	}
	response, err := t.cfg.Handler.ReceiveCall(conn.RemoteAddr().String(), payload)
	if err == nil && len(response) > t.cfg.MaxCall {
		err = ErrTooLarge
	}
	if err := writeResponse(conn, response, err); err != nil {
		return err
	}
	return t.waitForClose(conn)
}
