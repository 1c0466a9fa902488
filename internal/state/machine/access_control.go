package machine

import (
	"bytes"
	"cmp"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/lease"
	"github.com/concord-kv/concord/kv"
)

// accessControl contains the users, roles and tokens, and the permissions of the
// current command's caller.
type accessControl struct {
	// Owned by the goroutine that applies entries.
	caller     auth.Subject
	callerMark uint64 // see [kv.Caller.Token]
	tokens     *auth.LoginTokens
	nextExpiry kv.Time // when the next access token or external login expires
	// Written by that goroutine, read by any goroutine.
	published atomic.Pointer[publishedAccess]
}

// publishedAccess is the immutable part of accessControl that any goroutine can read.
// Each change replaces it.
type publishedAccess struct {
	tables            *auth.Tables
	tokens            *auth.LoginTokens
	lastLoginDeadline kv.Time // the latest deadline of all login tokens
	nextExpiry        kv.Time
	changed           chan struct{} // closed when tables are replaced
}

// subject returns the permissions of the caller c at the cluster time now.
func (a *publishedAccess) subject(c commandCaller, now kv.Time) auth.Subject {
	if c.token == 0 {
		return a.tables.Subject(c.name, c.revision)
	}
	if token := a.tokens.External.ByMark(c.token); token != nil {
		return a.tables.ExternalSubject(c.name, token, now)
	}
	return a.tables.TokenSubject(auth.Credentials{Name: c.name, Revision: c.revision, Mark: c.token}, a.tokens.ByMark(c.token), now)
}

// set replaces the users, roles and tokens, and publishes them for other goroutines.
func (a *accessControl) set(tables *auth.Tables, tokens *auth.LoginTokens) {
	a.tokens = tokens
	a.nextExpiry = min(tables.NextExpiry(), tokens.External.NextExpiry())
	next := &publishedAccess{tables: tables, tokens: tokens.Copy(), lastLoginDeadline: tokens.LastDeadline(), nextExpiry: a.nextExpiry}
	old := a.published.Load()
	if old != nil && old.tables == tables {
		next.changed = old.changed
		a.published.Store(next)
		return
	}
	next.changed = make(chan struct{})
	a.published.Store(next)
	if old != nil {
		close(old.changed)
	}
}

// AuthTables returns the current users, roles and access tokens.
func (m *Machine) AuthTables() *auth.Tables { return m.access.published.Load().tables }

// AuthChanged returns a channel that is closed at the next change of users, roles or access tokens.
func (m *Machine) AuthChanged() <-chan struct{} { return m.access.published.Load().changed }

// Subject returns the current permissions of a caller. If c is nil, the caller is the
// program that embeds Concord, and may do everything.
func (m *Machine) Subject(c *kv.Caller) auth.Subject {
	if c == nil {
		return auth.Subject{}
	}
	return m.access.published.Load().subject(commandCallerOf(c), kv.Time(m.clusterTime.Load()))
}

// callerName returns the name of the user or token that has sent the command being applied; see
// [auth.CallerName].
func (m *Machine) callerName() string {
	_, isAccessToken := m.AuthTables().TokenLimits(m.access.callerMark)
	return auth.CallerName(string(m.recorder.user), !isAccessToken && !m.access.caller.IsExternal())
}

// authorizeCommand checks that the sender of the current command may run this kind of command. It
// saves the sender's permissions in m.access.
func (m *Machine) authorizeCommand(d *decoder, k kind, flags byte) error {
	caller := &m.access.caller
	c := d.caller(flags)
	*caller = m.access.published.Load().subject(c, m.applied.time)
	m.recorder.user = c.name
	m.access.callerMark = c.token
	m.recorder.shownUser = c.name
	if caller.IsUser() && bytes.IndexByte(c.name, ':') >= 0 { // other names need no allocation
		m.recorder.shownUser = []byte(trust.UserName(string(c.name)))
	}
	if !caller.Restricted() {
		return nil
	}
	// Reject a suspended token before the command runs. The result of a command is cached for
	// retries, and a cached rejection would outlast the suspension.
	if caller.Limits().Suspended {
		return kv.ErrTokenSuspended
	}
	switch k {
	// Let puts and transactions pass for now. Their permissions are checked after their keys have
	// been decoded.
	case kindPut, kindTxn, kindUploadTxn:
		return nil
	case kindUploadPiece, kindGrant, kindKeepAlive, kindRevoke:
		return caller.CheckRight(kv.AnyUser)
	case kindExternalLogin:
		return kv.ErrPermissionDenied
	case kindBackupSchedule:
		return caller.CheckRight(kv.ScheduleBackups)
	case kindAuth, kindLoginToken, kindAccessToken, kindMachineToken, kindTokenLimits, kindTrust, kindExternalLogout:
		return caller.CheckRight(kv.ManageAuth)
	}
	return caller.CheckRight(kv.ManageCluster)
}

// authorizePut returns nil if the caller may write the key. If the put has a lease, the caller must
// also be allowed to write all other keys of that lease, as in etcd
// (server/etcdserver/apply/auth.go). If the put returns the previous value, the caller also needs
// read access to the key.
func (m *Machine) authorizePut(op *kv.Op) error {
	caller := &m.access.caller
	err := caller.CheckKeys(kv.WriteAccess, op.Key, nil)
	if err == nil && op.Lease != 0 {
		err = m.authorizeLease(op.Lease)
	}
	if err == nil && op.PrevKV {
		err = caller.CheckKeys(kv.ReadAccess, op.Key, nil)
	}
	return err
}

// authorizeLease returns nil if the caller may write all keys of a lease.
func (m *Machine) authorizeLease(id kv.LeaseID) error {
	if m.access.caller.IsRoot() {
		return nil
	}
	m.lock()
	for key := range m.shared.leases.Keys(id) {
		if err := m.access.caller.CheckKeys(kv.WriteAccess, key, nil); err != nil {
			return err
		}
	}
	return nil
}

// authorizeTxn returns nil if the caller of the current command may run t.
func (m *Machine) authorizeTxn(t *kv.Txn) error {
	if m.managesSchema(&m.access.caller, t) {
		return nil
	}
	return authorizeTxnOps(&m.access.caller, t, m.authorizePut)
}

// authorizeTxnOps returns an error if the caller lacks a right for a comparison or for either
// branch of t. It calls authorizePut for each put.
func authorizeTxnOps(caller *auth.Subject, t *kv.Txn, authorizePut func(*kv.Op) error) error {
	for i := range t.Compare {
		if err := caller.CheckKeys(kv.ReadAccess, t.Compare[i].Key, t.Compare[i].End); err != nil {
			return err
		}
	}
	for _, ops := range [...][]kv.Op{t.Success, t.Failure} {
		for i := range ops {
			var err error
			switch op := &ops[i]; op.Kind {
			case kv.OpPut:
				err = authorizePut(op)
			case kv.OpDelete:
				if op.PrevKV {
					err = caller.CheckKeys(kv.ReadAccess, op.Key, op.End)
				}
				err = cmp.Or(err, caller.CheckKeys(kv.WriteAccess, op.Key, op.End))
			case kv.OpRange:
				err = caller.CheckKeys(kv.ReadAccess, op.Range.Key, op.Range.End)
			case kv.OpTxn:
				err = authorizeTxnOps(caller, op.Txn, authorizePut)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// ViewAs returns a view through which the caller c can read only what its permissions allow. The
// view uses the permissions that c has when ViewAs is called. Methods of the view can return the
// errors of [kv.AuthStore]. If c is nil, ViewAs does the same as [Machine.View].
func (m *Machine) ViewAs(c *kv.Caller) View {
	if c == nil {
		return m.View()
	}
	// The view must combine keys and permissions from the same state. Therefore, try again if the
	// permissions change while the view is being opened.
	for {
		before := m.AuthTables()
		v := m.View()
		if access := m.access.published.Load(); access.tables == before {
			v.caller = access.subject(commandCallerOf(c), v.time)
			return v
		}
		v.Close()
	}
}

// AuthorizeRange returns nil if the caller may read these keys.
func (v View) AuthorizeRange(key, end []byte) error {
	return v.caller.CheckKeys(kv.ReadAccess, key, end)
}

// AuthorizeWatch returns nil if the caller may continue to watch this range; see
// [auth.Subject.CheckWatch].
func (v View) AuthorizeWatch(w *kv.WatchRequest) error {
	return v.caller.CheckWatch(kv.ReadAccess, w.Key, w.End)
}

// AuthorizeTxn returns nil if the caller may run t. If t attaches a key to a lease, the caller also
// needs permissions for the lease's other keys. Only [Machine.Apply] checks those permissions.
func (v View) AuthorizeTxn(t *kv.Txn) error {
	if v.m.managesSchema(&v.caller, t) {
		return nil
	}
	return authorizeTxnOps(&v.caller, t, func(op *kv.Op) error {
		err := v.caller.CheckKeys(kv.WriteAccess, op.Key, nil)
		if err == nil && op.PrevKV {
			err = v.caller.CheckKeys(kv.ReadAccess, op.Key, nil)
		}
		return err
	})
}

// authorizeLeases returns nil if the caller may read all keys that are attached to the given
// leases.
func (v View) authorizeLeases(leases *lease.Table, ids ...kv.LeaseID) error {
	if v.caller.IsRoot() {
		return nil
	}
	for _, id := range ids {
		for key := range leases.Keys(id) {
			if err := v.caller.CheckKeys(kv.ReadAccess, key, nil); err != nil {
				return err
			}
		}
	}
	// As in etcd, fail if the permissions have changed since this view was opened.
	if !v.caller.IsCurrent(v.m.AuthTables()) {
		return kv.ErrAuthOldRevision
	}
	return nil
}
