package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/singleflight"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/setup/jwtsource"
	"github.com/concord-kv/concord/kv"
)

// jwtLogin contains the state that a session needs to log in with the JWT from [Config.JWTSource].
type jwtLogin struct {
	ctx     context.Context // of the client
	source  jwtsource.Source
	kind    string // file, env or github
	reading singleflight.Group
	// jwt and err are the result of the last read of the JWT source, at the time readAt. Only
	// readOnce uses these fields.
	jwt    string
	err    error
	readAt time.Time
	// ttls passes the TTL of each new or extended login token to the goroutine renewLogin.
	ttls chan time.Duration
}

// read returns the current JWT. If the JWT source fails, read retries for up to 15 seconds. It
// retries here because a failover to another endpoint would not repair the source.
func (j *jwtLogin) read(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	failure := errors.New("it has not responded in time")
	for {
		select {
		case result := <-j.reading.DoChan("", j.readOnce):
			failure = result.Err
			if failure == nil {
				return result.Val.(string), nil
			}
		case <-ctx.Done():
			return "", fmt.Errorf("%w: %v", ErrNoLogin, failure)
		}
		retry.Sleep(ctx, 250*time.Millisecond)
	}
}

// readOnce reads the JWT from its source. A JWT or error from GitHub Actions is cached for one
// second, so that retries do not flood GitHub.
func (j *jwtLogin) readOnce() (any, error) {
	if j.kind != "github" || time.Since(j.readAt) > time.Second {
		j.jwt, j.err = j.source(j.ctx)
		j.readAt = time.Now()
	}
	return j.jwt, j.err
}

// exchange logs in at e with the current JWT. old is the gRPC metadata with the previous login
// token, or nil. If extend is true, exchange asks the cluster to extend that token; otherwise it
// requests a new one. An error is permanent only if the cluster rejects the JWT, or if the first
// login reaches a member that does not support JWTs. All other errors are temporary, so that
// callers do not mistake an outage for the loss of their access.
func (s *session) exchange(ctx context.Context, e *endpoint, old *map[string]string, extend bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.client.ctx, cancel)() // Close ends the wait for a JWT
	request := wire.JWTLogin{AwaitsJWT: old != nil && s.jwt.kind == "file"}
	var login wire.ExternalLogin
	if extend {
		request.Token = (*old)[rpctypes.TokenFieldNameGRPC]
	}
	var err error
	request.JWT, err = s.jwt.read(ctx)
	if err == nil {
		login, err = e.postJWT(ctx, request)
	}
	jwtRejected := errors.Is(err, kv.ErrLoginRefused) || errors.Is(err, kv.ErrRequestTooLarge)
	unsupportedAtFirstLogin := kv.CodeOf(err) == kv.Unsupported && old == nil
	connectionFailed := errors.Is(err, errNotSent) || errors.Is(err, errNoAnswer)
	switch {
	case errors.Is(err, kv.ErrAuthNotEnabled):
		s.setToken("")
		return nil
	case jwtRejected, unsupportedAtFirstLogin:
		return err
	case connectionFailed:
		return e.loginFailure(err)
	case err != nil:
		return e.loginFailure(unavailable(wire.ForRead(err).Error(), ErrNoLogin))
	case login.Token != request.Token:
		s.metadata.CompareAndSwap(old, &map[string]string{rpctypes.TokenFieldNameGRPC: login.Token})
	}
	select {
	case s.jwt.ttls <- time.Duration(login.TTLMillis) * time.Millisecond:
	default:
	}
	return nil
}

// postJWT sends the request for a login to e.
func (e *endpoint) postJWT(ctx context.Context, request wire.JWTLogin) (login wire.ExternalLogin, _ error) {
	body, _ := json.Marshal(request) // the type is valid
	response, _, err := e.callHTTP(context.WithValue(ctx, anonymousKey{}, true), neverRetry, http.MethodPost, wire.ExchangeJWT.Path, body)
	if err == nil {
		err = json.Unmarshal(response, &login)
	}
	return login, err
}

// renewLogin keeps the login token from expiring until the client is closed. The token itself does
// not change, so streams and request IDs stay valid.
func (c *Client) renewLogin() {
	var ttl time.Duration
	var due <-chan time.Time // nil until the first login
	for {
		select {
		case <-c.ctx.Done():
			return
		case ttl = <-c.session.jwt.ttls:
			due = time.After(retry.Jitter(ttl / 3))
		case <-due:
			for e := range c.responsiveFirst(c.ctx) {
				ctx, cancel := context.WithTimeout(c.ctx, min(max(ttl/6, time.Second), 15*time.Second))
				// A failed renewal is not reported. If the token expires, the client's next call
				// logs in again.
				err := c.session.exchange(ctx, e, c.session.current(), true)
				cancel()
				if kv.CodeOf(err) != kv.Unavailable {
					break
				}
			}
			due = time.After(retry.Jitter(min(ttl/12, time.Minute))) // a success replaces this time
		}
	}
}
