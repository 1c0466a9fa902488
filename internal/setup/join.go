package setup

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/certs"
	"github.com/concord-kv/concord/internal/invitation"
	"github.com/concord-kv/concord/kv"
)

const (
	dialTimeout = 3 * time.Second
	// requestTimeout is longer than the time limit of the member, so that the response of the member arrives.
	requestTimeout = 15 * time.Second
)

// Join exchanges a join token for the keys of its cluster. name is the name of the new member, and rootToken
// an access token that gets the role root. Only a server with a certificate of the pinned authority
// receives the join token.
func Join(ctx context.Context, token *invitation.Token, name, rootToken string) (*wire.JoinResponse, error) {
	id, err := kv.ParseSecretToken(rootToken)
	if err != nil {
		return nil, err
	}
	if err := checkPorts(ctx, token); err != nil {
		return nil, err
	}
	request := wire.JoinRequest{Token: token.Encode(), Name: name, RootToken: wire.FromTokenID(id)}
	var reasons []string
	var best error
	for _, addr := range token.Endpoints {
		request.Time = time.Now().Unix()
		response, err := send(ctx, addr, token.Pin, &request)
		switch code := kv.CodeOf(err); {
		case err == nil:
			return response, nil
		case errors.Is(err, kv.ErrUnavailable), ctx.Err() != nil: // the next address would consume another use
			return nil, kv.WithNextStep(kv.Errorf(kv.Unavailable, "the request was sent, but no keys have arrived: %v", err),
				"repeat the command; if the token is used up, run 'concord cluster invite' on a member for a new one")
		case code == kv.Unauthenticated, code == kv.Exists: // all members give the same response
			return nil, err
		}
		reason := strings.TrimPrefix(err.Error(), "no endpoint can be reached; nothing was done: ")
		reasons = append(reasons, addr+": "+strings.TrimPrefix(reason, addr+": "))
		if best == nil || kv.NextStep(best) == "" {
			best = err
		}
	}
	next := kv.NextStep(best)
	if next == "" {
		next = "check that the members run, and that this machine can connect to these TCP ports"
	}
	return nil, kv.WithNextStep(kv.Errorf(kv.CodeOf(best), "cannot join, and the token was not used: %s", strings.Join(reasons, "; ")), next)
}

// send sends the request to one member.
func send(ctx context.Context, addr string, pin certs.Pin, request *wire.JoinRequest) (*wire.JoinResponse, error) {
	var rejected atomic.Pointer[error] // the client keeps only the text of this error
	secure := pin.Client()
	verify := secure.VerifyConnection
	secure.VerifyConnection = func(state tls.ConnectionState) error {
		err := verify(state)
		if err != nil {
			rejected.Store(&err)
		}
		return err
	}
	c, err := client.New(client.Config{Endpoints: []string{addr}, TLS: secure, DialTimeout: dialTimeout, Timeout: requestTimeout})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	response := new(wire.JoinResponse)
	err = c.CallHTTP(ctx, wire.Join.Method, wire.Join.Path, request, response)
	switch cause := rejected.Load(); {
	case cause != nil && errors.Is(*cause, certs.ErrOtherAuthority):
		err = kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "%w", *cause),
			"another cluster or a proxy has this address, or the authority was replaced; "+
				"run 'concord cluster invite' on a member for a new token")
	case cause != nil:
		err = kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "%w", *cause), "compare the output of 'date -u' on both machines")
	case kv.CodeOf(err) == kv.NotFound || kv.CodeOf(err) == kv.Unsupported:
		err = kv.WithNextStep(kv.Errorf(kv.Unsupported, "the member has an older version"), "upgrade the members")
	}
	return response, err
}

// checkPorts returns an error unless this machine can connect to the peer port of a member. Without that, the
// new member could not join.
func checkPorts(ctx context.Context, token *invitation.Token) error {
	peers := connect(ctx, token.PeerAddrs)
	if peers == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	if clients := connect(ctx, token.Endpoints); clients != nil {
		return kv.WithNextStep(kv.Errorf(kv.Unavailable, "cannot connect to any member, and the token was not used: %v; %v", clients, peers),
			"check that a member runs, open these TCP ports in the firewall, and repeat the command")
	}
	return kv.WithNextStep(kv.Errorf(kv.Unavailable, "cannot connect to the peer port of a member, and the token was not used: %v", peers),
		"open this TCP port in the firewall, in both directions, and repeat the command")
}

// connect returns nil if one of the addresses accepts a connection.
func connect(ctx context.Context, addrs []string) error {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	var open atomic.Bool
	var attempts sync.WaitGroup
	reasons := make([]string, len(addrs))
	for i, addr := range addrs {
		attempts.Go(func() {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
			if err != nil {
				reasons[i] = err.Error()
				return
			}
			open.Store(true)
			cancel()
			_ = conn.Close() // nothing was sent
		})
	}
	attempts.Wait()
	if open.Load() {
		return nil
	}
	return fmt.Errorf("%s", strings.Join(reasons, "; "))
}
