package setup

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/invitation"
	"github.com/concord-kv/concord/kv"
)

const (
	dialTimeout = 3 * time.Second
	// requestTimeout is the time limit of a join request. It exceeds a slow lookup plus the
	// member's own time limit, so that this machine still receives the member's error.
	requestTimeout = 30 * time.Second
)

// Joiner is a machine that wants to become a member.
type Joiner struct {
	// Name is the name of the new member. RootToken is the machine's new access token, to which the
	// cluster gives the role root.
	Name, RootToken string
	// Listeners contains the open ports of the new member.
	Listeners []net.Listener
	// PeerAddrs returns the peer addresses that the new member advertises. The argument seed is the
	// address that the new member has used to contact the cluster.
	PeerAddrs func(seed string) []string
}

// Joined contains a member's response to a join request, and the addresses at which the joining
// machine has reached the cluster.
type Joined struct {
	*wire.JoinResponse
	// Endpoint is a member's address for clients. Seed is a member's address for peers, as IP:PORT.
	Endpoint, Seed string
}

// Join exchanges a join token for the cluster's cryptographic keys. The token identifies the
// cluster's certificate authority. Join sends the token only to a server with a certificate from
// that authority.
func (j *Joiner) Join(ctx context.Context, token *invitation.Token) (*Joined, error) {
	id, err := kv.ParseSecretToken(j.RootToken)
	if err != nil {
		return nil, err
	}
	seed, endpoints, err := j.findCluster(ctx, token)
	if err != nil {
		return nil, err
	}
	request := wire.JoinRequest{Token: token.Encode(), Name: j.Name, RootToken: wire.FromTokenID(id)}
	request.PeerAddrs = j.PeerAddrs(seed.remote.String())
	if err := checkNotLoopback(request.PeerAddrs, &seed); err != nil {
		return nil, err
	}
	var reasons []string
	var best error
	for _, addr := range endpoints {
		request.Time = time.Now().Unix()
		response, err := send(ctx, addr, token.Pin, &request)
		switch code := kv.CodeOf(err); {
		case err == nil:
			return &Joined{response, addr, seed.remote.String()}, nil
		// The request may have consumed one use of the join token. Do not try the next address,
		// which would consume another use.
		case errors.Is(err, kv.ErrUnavailable), ctx.Err() != nil:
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
	}
	return response, err
}
