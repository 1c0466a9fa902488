// Package access identifies the callers of a member, checks their rights, and manages users, roles
// and tokens.
package access

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/password"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Host gives [Access] the components of the member that it depends on.
type Host struct {
	Leader          Leader
	Machine         *machine.Machine
	Path            *writepath.Path
	Events          *events.Events
	Log             *slog.Logger
	Passwords       *password.Hasher
	ElectionTimeout time.Duration

	Put func(ctx context.Context, key, value string, opts ...kv.PutOption) (kv.PutResult, error)
	// Records reads the history with the rights of the caller.
	Records func(context.Context, kv.HistoryQuery) (kv.HistoryPage, error)
	// CheckAuditBefore returns an error with the code [kv.FailedPrecondition] if an audit record
	// that is dated before t may be newer.
	CheckAuditBefore func(ctx context.Context, t time.Time) error
	Overview         func(context.Context) (kv.Overview, error)
}

// Access implements [kv.AuthStore] and [kv.AccessTokenStore]. It is safe for concurrent use.
type Access struct {
	// Holdings asks the named members which root tokens they hold. Set it before the first request.
	Holdings func(ctx context.Context, names []string) map[string]auth.Holding

	host           Host
	renewingTokens sync.Map      // IDs of login tokens that a call is renewing
	endingRoot     chan struct{} // full while a call ends a root credential
}

// New returns the access control of a member.
func New(h Host) *Access { return &Access{host: h, endingRoot: make(chan struct{}, 1)} }

// WithToken returns a context for calls that are authenticated by an access token.
func WithToken(ctx context.Context, secret string) context.Context {
	id, err := kv.ParseSecretToken(secret)
	if err != nil {
		id = kv.TokenID{} // no token has this ID
	}
	return kv.WithTokenID(ctx, id)
}

// Caller identifies the client of the request in ctx. It returns nil for a request from the
// application that embeds this member.
func (a *Access) Caller(ctx context.Context) *kv.Caller {
	c := kv.CallerOf(ctx)
	switch {
	case c == nil:
	case c.Token == kv.NoTokenMark:
		// Look up the token even if authentication seems to be off, because this member's state may
		// be outdated.
		return a.tokenCaller(ctx, c)
	case Expired(a.host.Machine, c.Token): // a stream identifies its caller only once, and the token can expire later
		return &kv.Caller{User: c.User, Token: kv.NoTokenMark}
	}
	return c
}

// tokenCaller returns the caller that the access token in ctx authenticates. If the token is
// missing or invalid, it returns the fallback c, which has no permissions.
func (a *Access) tokenCaller(ctx context.Context, c *kv.Caller) *kv.Caller {
	if id := kv.TokenIDOf(ctx); id != nil {
		if found, err := a.TokenCaller(ctx, *id); err == nil {
			return &found
		}
	}
	return c
}

// Authorize implements [kv.Authorizer].
//
// For cluster management and backups, it first waits until this member has the latest permissions.
// It stops waiting after one election timeout, so that backups work without a quorum.
func (a *Access) Authorize(ctx context.Context, r kv.Right) error {
	err := a.CheckRight(ctx, r)
	if err != nil {
		a.host.Events.Failed(ctx, 0, err)
	}
	return err
}

// CheckRight returns an error if the client lacks the right r. Unlike [Access.Authorize], it does
// not pass the error to the member's event observers. The calling code must do that with
// [events.Events.End].
func (a *Access) CheckRight(ctx context.Context, r kv.Right) error {
	if kv.CallerOf(ctx) == nil {
		return nil
	}
	if r != kv.AnyUser && r != kv.ReadTelemetry {
		short, cancel := context.WithTimeout(ctx, a.host.ElectionTimeout)
		_ = a.host.Path.Barrier(short, kv.Strong)
		cancel()
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	s := a.host.Machine.Subject(a.Caller(ctx))
	return s.CheckRight(r)
}

// readAuth returns the users and roles after a linearizable read. The function check returns an
// error if the caller may not read them.
func (a *Access) readAuth(ctx context.Context, check func(auth.Subject) error) (*auth.Tables, kv.Header, error) {
	if err := a.host.Path.Barrier(ctx, kv.Strong); err != nil {
		return nil, kv.Header{}, err
	}
	// Read the users and roles first, and check the permission afterwards. A caller whose
	// permission is revoked in the meantime then gets no data.
	t := a.host.Machine.AuthTables()
	return t, a.header(), check(a.host.Machine.Subject(a.Caller(ctx)))
}

func (a *Access) header() kv.Header {
	view := a.host.Machine.View()
	defer view.Close()
	return view.Header()
}

// CallerPermissions returns the roles and permissions of the caller. It reads only local memory.
func (a *Access) CallerPermissions(ctx context.Context) (roles []string, permissions []kv.Permission, err error) {
	s := a.host.Machine.Subject(a.Caller(ctx))
	return s.Permissions()
}
