package access

import (
	"context"
	"errors"
	"time"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/kv"
)

// Of two concurrent changes, each could rely on the root credential that the other ends. The log
// entries of these changes have no condition, so the leader checks and proposes them one at a time.

// Leader connects [Access] with the leader of the cluster. Each method returns [kv.ErrNotLeader] if
// it has done nothing because the leader has changed.
type Leader interface {
	// Settle returns the term in which this member leads. Every earlier call of WriteInTerm, on
	// any member, has then been applied here, or will never be.
	Settle(context.Context) (kv.Term, error)
	// EndRoot calls [Access.ServeEndRoot] on the leader.
	EndRoot(context.Context, EndRootRequest) (EndRootResponse, error)
}

// EndRootRequest asks the leader to end a root credential, unless it is the last one.
type EndRootRequest struct {
	Change restriction `json:"end-root"`
	Caller kv.Caller   `json:"caller"`
	Author *kv.Author  `json:"author,omitempty"`
}

// survivesJSON reports whether the leader would receive the names unchanged. JSON replaces invalid
// UTF-8, so the request could name another user.
func (r *EndRootRequest) survivesJSON() bool {
	if u := r.Change.User; u != nil && !utf8.ValidString(u.Name) {
		return false
	}
	return utf8.ValidString(r.Caller.User)
}

// EndRootResponse has no header if nothing was done, because the leader or the credentials have
// changed. The sender must then check its change again.
type EndRootResponse struct {
	Header *kv.Header `json:"header,omitempty"`
}

// restrict makes a change, unless that would end the last usable root credential; then it returns
// [kv.ErrLastRoot]. The program that embeds the member needs no credential, and is not restricted.
// call can be nil.
func (a *Access) restrict(ctx context.Context, call *events.Call, r restriction) (kv.Header, error) {
	for kv.CallerOf(ctx) != nil {
		if err := a.host.Path.Barrier(ctx, kv.Strong); err != nil {
			return kv.Header{}, err
		}
		ends, remaining := a.endsRoot(ctx, r)
		if !ends {
			break
		}
		if remaining == 0 {
			return kv.Header{}, kv.ErrLastRoot
		}
		request := EndRootRequest{Change: r, Caller: *a.Caller(ctx), Author: kv.AuthorOf(ctx)}
		if !request.survivesJSON() {
			return a.endRootLocally(ctx, call, r)
		}
		response, err := a.host.Leader.EndRoot(ctx, request)
		switch {
		case err != nil && !errors.Is(err, kv.ErrNotLeader):
			return kv.Header{}, err
		case response.Header != nil:
			_ = a.host.Path.Barrier(ctx, kv.Strong) // the change is made, even if this member cannot apply it in time
			return *response.Header, nil
		}
		select {
		case <-ctx.Done():
			return kv.Header{}, ctx.Err()
		case <-time.After(a.host.ElectionTimeout / 10):
		}
	}
	return a.proposeRestriction(ctx, call, r)
}

func (a *Access) proposeRestriction(ctx context.Context, call *events.Call, r restriction) (kv.Header, error) {
	if err := a.recordIfRevocation(ctx, r); err != nil {
		return kv.Header{}, err
	}
	return a.host.Path.WriteInCall(ctx, call, r.encode)
}

func (a *Access) recordIfRevocation(ctx context.Context, r restriction) error {
	if !r.revokesToken() {
		return nil
	}
	return a.recordRevocation(ctx, r.Token)
}

// ServeEndRoot runs on the leader.
func (a *Access) ServeEndRoot(ctx context.Context, r EndRootRequest) (EndRootResponse, error) {
	ctx = kv.WithCaller(ctx, r.Caller)
	if r.Author != nil {
		ctx = kv.WithAuthor(ctx, *r.Author)
	} else {
		ctx = kv.WithAuthor(ctx, kv.Author{Interface: kv.InterfaceEmbedded})
	}
	h, err := a.endRootAsLeader(ctx, r.Change)
	if errors.Is(err, kv.ErrNotLeader) {
		return EndRootResponse{}, nil
	}
	return EndRootResponse{Header: h}, err
}

// endRootAsLeader returns no header if r does not end one of several root credentials.
func (a *Access) endRootAsLeader(ctx context.Context, r restriction) (*kv.Header, error) {
	unlock, err := a.lockRoots(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	// A read is not enough: the previous change can still be uncommitted if its caller has left.
	term, err := a.host.Leader.Settle(ctx)
	if err != nil {
		return nil, err
	}
	if ends, remaining := a.endsRoot(ctx, r); !ends || remaining == 0 {
		return nil, nil
	}
	if err := a.recordIfRevocation(ctx, r); err != nil {
		return nil, err
	}
	h, err := a.host.Path.WriteInTerm(ctx, term, r.encode)
	if err != nil {
		return nil, err
	}
	return &h, nil
}

// endRootLocally orders only the changes of this member.
func (a *Access) endRootLocally(ctx context.Context, call *events.Call, r restriction) (kv.Header, error) {
	unlock, err := a.lockRoots(ctx)
	if err != nil {
		return kv.Header{}, err
	}
	defer unlock()
	if ends, remaining := a.endsRoot(ctx, r); ends && remaining == 0 {
		return kv.Header{}, kv.ErrLastRoot
	}
	return a.proposeRestriction(ctx, call, r)
}

func (a *Access) lockRoots(ctx context.Context) (unlock func(), _ error) {
	select {
	case a.endingRoot <- struct{}{}:
		return func() { <-a.endingRoot }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// endsRoot reports whether a change ends a usable root credential, and how many then remain. A
// change that the state machine will reject ends none.
func (a *Access) endsRoot(ctx context.Context, r restriction) (ends bool, remaining int) {
	tables := a.host.Machine.AuthTables()
	caller := a.host.Machine.Subject(a.Caller(ctx))
	if !tables.Enabled() || !caller.IsRoot() {
		return false, 0
	}
	next, err := r.preview(tables, &caller)
	if err != nil {
		return false, 0
	}
	remaining = next.UsableRoots(&caller)
	return remaining < tables.UsableRoots(&caller), remaining
}
