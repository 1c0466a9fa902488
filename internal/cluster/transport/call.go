package transport

import (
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
