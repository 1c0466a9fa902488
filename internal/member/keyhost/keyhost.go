// Package keyhost connects a member to the code that rotates the cryptographic keys of its cluster.
// That code is linked only into the concord command, not into programs that embed a member.
package keyhost

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Service manages the cryptographic keys of a member. Its methods are called concurrently.
type Service interface {
	// Rotate executes the next step of a key rotation. [Host.Rotate] has already checked that the
	// caller has the role "root".
	Rotate(context.Context, kv.KeyRotation) (kv.KeyRotationResult, error)
	// Serve responds to the request of another member.
	Serve(ctx context.Context, request json.RawMessage) (any, error)
	// Report identifies the cryptographic keys that the member uses. It returns nil if the member
	// has no cluster secret.
	Report() *kv.KeyReport
	// Holdings asks the members with these names which root tokens their machines have.
	Holdings(ctx context.Context, names []string) map[string]Holding
}

// Holding is what a member says about the root token of its machine.
type Holding = auth.Holding

// Host gives a [Service] access to the components of its member. The member sets the exported
// fields.
type Host struct {
	ID      kv.MemberID
	Machine *machine.Machine
	Path    *writepath.Path
	Tokens  kv.AccessTokenStore
	// Members returns the member list after a linearizable read.
	Members func(context.Context) ([]kv.Member, error)
	// Caller identifies the client of a request.
	Caller func(context.Context) *kv.Caller
	Audit  func(ctx context.Context, action, target, details string)
	// Unit is the duration from which the timeouts of requests follow; see peercall.Unit.
	Unit time.Duration
	// CallAddr sends a request to the peer port at addr.
	CallAddr func(ctx context.Context, addr string, request, response any) error
	// Dial connects to the peer port at addr, without TLS.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Secrets returns the IDs of the cluster secrets that this member accepts, and the number of
	// open connections that use any other secret.
	Secrets func() (ids []string, outdated int)
	// UseSecretFile replaces the path from which the member reloads its secrets.
	UseSecretFile func(path string)

	service atomic.Pointer[Service]
}

// Attach makes the member pass all requests about its cryptographic keys to s.
func (h *Host) Attach(s Service) { h.service.Store(&s) }

var errNoService = kv.Errorf(kv.Unsupported, "the member is starting, or its program does not manage keys: %w", kv.ErrUnsupported)

// Rotate passes a request to rotate the cryptographic keys to the attached [Service]. The caller
// must have the role root.
func (h *Host) Rotate(ctx context.Context, r kv.KeyRotation) (none kv.KeyRotationResult, err error) {
	if _, err := h.Members(ctx); err != nil { // a linearizable read, so that a revoked token is rejected below
		return none, err
	}
	if caller := h.Machine.Subject(h.Caller(ctx)); !caller.IsRoot() {
		return none, kv.ErrPermissionDenied
	}
	s := h.service.Load()
	if s == nil {
		return none, errNoService
	}
	if r.Start || r.Finish {
		h.Audit(ctx, "rotate-keys request", "", fmt.Sprintf("now %t, finish %t, skip %q", r.Now, r.Finish, r.Skip))
	}
	ctx = kv.WithAuthor(ctx, kv.Author{Interface: kv.InterfaceCluster}) // the record above names the caller
	return (*s).Rotate(kv.WithoutCaller(ctx), r)                        // a step can revoke the token of the caller
}

// Retire records in the replicated state that the given cluster secrets or certificate authorities
// must never be used again.
func (h *Host) Retire(ctx context.Context, keys []machine.Fingerprint) error {
	isNew := func(key machine.Fingerprint) bool { return !slices.Contains(h.Machine.RetiredKeys(), key) }
	if !slices.ContainsFunc(keys, isNew) {
		return nil
	}
	_, err := h.Path.Propose(writepath.AsCluster(ctx), writepath.Options{Except: writepath.DuringConflict}, func(dst []byte) []byte {
		return machine.EncodeRetireKeys(dst, keys)
	})
	return err
}

// Request is a request that one member sends to the [Service] of another member.
type Request struct {
	Content json.RawMessage `json:"keys"`
}

// Call sends a key rotation request to the process at the given peer address.
func (h *Host) Call(ctx context.Context, addr string, request, response any) error {
	content, err := json.Marshal(request)
	if err != nil {
		return err
	}
	return h.CallAddr(ctx, addr, Request{Content: content}, response)
}

// Serve responds to [Host.Call].
func (h *Host) Serve(ctx context.Context, r Request) (any, error) {
	if s := h.service.Load(); s != nil {
		return (*s).Serve(ctx, r.Content)
	}
	return nil, errNoService
}

// Holdings calls [Service.Holdings]. It returns nil if no [Service] is attached.
func (h *Host) Holdings(ctx context.Context, names []string) map[string]Holding {
	if s := h.service.Load(); s != nil {
		return (*s).Holdings(ctx, names)
	}
	return nil
}

// Report describes the cryptographic keys that the member uses, for its status. It returns nil if
// no [Service] is attached, or if the member has no cluster secret.
func (h *Host) Report() *kv.KeyReport {
	if s := h.service.Load(); s != nil {
		return (*s).Report()
	}
	return nil
}
