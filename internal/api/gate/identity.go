package gate

import (
	"context"

	"github.com/concord-kv/concord/kv"
)

// Identify adds the caller to ctx, unless ctx already has one. The caller is the user of the token,
// or the common name of the client certificate, or anonymous.
//
// The caller is added even while authentication is off on this member, because
// the member that executes the call may already have enabled it. The caller is
// also added if the member seems to have no users, because a wrapper around the
// member may hide them. Only the program that embeds the member makes calls
// without a caller. Such calls have all rights.
func (g *Gate) Identify(ctx context.Context, c Credentials) (context.Context, error) {
	if kv.CallerOf(ctx) != nil {
		return ctx, nil
	}
	if g.auth == nil {
		return kv.WithCaller(ctx, kv.Caller{}), nil
	}
	caller, err := g.caller(ctx, c)
	if err != nil {
		return ctx, err
	}
	return kv.WithCaller(ctx, caller), nil
}

// Authorize identifies the caller like [Gate.Identify], and returns an error unless the caller has
// the given [kv.Right]. While authentication is on, it always rejects anonymous callers.
func (g *Gate) Authorize(ctx context.Context, c Credentials, need kv.Right) (context.Context, error) {
	ctx, err := g.Identify(ctx, c)
	if err != nil || g.auth == nil {
		return ctx, err
	}
	return ctx, g.auth.Authorize(ctx, need)
}

// User returns the caller whom the credentials c identify. If they are invalid, it returns an
// anonymous caller.
func (g *Gate) User(ctx context.Context, c Credentials) (caller kv.Caller) {
	if g.auth != nil {
		caller, _ = g.caller(ctx, c)
	}
	return caller
}

// caller returns the authenticated user of a request, or an anonymous caller.
func (g *Gate) caller(ctx context.Context, c Credentials) (kv.Caller, error) {
	// Read the auth revision before identifying the user. If users or roles change in between, the
	// store then sees an outdated revision and rejects the request.
	auth := g.auth.Auth()
	if !auth.Enabled {
		if g.cfg.AuthRequired {
			if s := g.cfg.Cluster.Status(); s.Member != 0 && s.Cluster == 0 {
				return kv.Caller{}, errNoUsers
			}
			return kv.Caller{}, errAuthRequired
		}
		return g.callerWhileDisabled(ctx, c)
	}
	if c.HasToken {
		return g.tokenCaller(ctx, c.Token)
	}
	if c.Certificate != "" {
		return kv.Caller{User: c.Certificate, AuthRevision: auth.Revision}, nil
	}
	return kv.Caller{}, nil
}

// callerWhileDisabled identifies a client while authentication is off on this member. The client is
// normally anonymous.
func (g *Gate) callerWhileDisabled(ctx context.Context, c Credentials) (kv.Caller, error) {
	if !c.HasToken || !g.mayBeNewer(c.Token) {
		return kv.Caller{}, nil
	}
	// The cluster may have just enabled authentication, and this member may not know it yet. Catch
	// up, and verify the token.
	if caller, err := g.tokenCaller(ctx, c.Token); err == nil {
		return caller, nil
	}
	if g.auth.Auth().Enabled {
		return g.caller(ctx, c)
	}
	return kv.Caller{}, nil
}

var errNoUsers = kv.Errorf(kv.Unavailable, "this member has not copied the data of its cluster yet; "+
	"use another member, whose status shows the progress")

// errAuthRequired rejects calls while authentication is required but not enabled yet. Its code is
// Unavailable, so that clients retry, because a new cluster enables authentication soon after its
// start.
var errAuthRequired = kv.Errorf(kv.Unavailable, "authentication is required but not enabled yet; "+
	"a new cluster enables it after its first election: try again later, or read the log of the member")
