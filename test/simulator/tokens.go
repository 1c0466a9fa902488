package simulator

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// tokenChange is a change of the access tokens. Exactly one field is set.
type tokenChange struct {
	create                    *kv.NewAccessToken
	revoke, ensure, bootstrap kv.TokenID
}

func (a *tokenChange) encode() []byte {
	switch none := (kv.TokenID{}); {
	case a.create != nil:
		return machine.EncodeCreateAccessToken(nil, a.create)
	case a.revoke != none:
		return machine.EncodeRevokeAccessToken(nil, a.revoke)
	case a.ensure != none:
		return machine.EncodeEnsureRootToken(nil, a.ensure)
	}
	return machine.EncodeBootstrapAuth(nil, a.bootstrap)
}

// String describes the change in traces.
func (a *tokenChange) String() string {
	if a.create != nil {
		return fmt.Sprintf("create access token %v %q with TTL %v, roles %v", a.create.ID, a.create.Name, a.create.TTL, a.create.Roles)
	}
	return fmt.Sprintf("revoke access token %v, ensure %v, bootstrap %v", a.revoke, a.ensure, a.bootstrap)
}

// credential identifies an access token in a request. The token may be revoked, expired, or never
// created.
type credential struct {
	id   kv.TokenID
	name string
}

func (c *credential) caller() *kv.Caller {
	return &kv.Caller{User: kv.TokenUser(c.id, c.name), Token: c.id.Mark()}
}

// maxCredentials is the number of access tokens that the simulated clients remember. They keep the
// newest ones.
const maxCredentials = 8

// drawTokenCommand returns a random change of the access tokens. Some changes are requested with an
// access token, whose permissions are checked.
func (a *authAdmin) drawTokenCommand() *command {
	r := a.sim.clientRand
	c := &command{tokenChange: a.drawTokenChange()}
	switch known := a.sim.workload.credentials; {
	case a.tokenManager != nil && r.chance(0.3):
		c.caller = a.tokenManager.caller()
	case len(known) > 0 && r.chance(0.3):
		c.caller = pick(r, known...).caller()
	}
	return c
}

func (a *authAdmin) drawTokenChange() *tokenChange {
	s, r := a.sim, a.sim.clientRand
	known := s.workload.credentials
	if len(known) > 0 && r.chance(0.3) {
		return &tokenChange{revoke: pick(r, known...).id}
	}
	n := &credential{id: a.newTokenID(), name: pick(r, "", "", "", "app")}
	s.workload.credentials = append(known, n)[max(0, len(known)+1-maxCredentials):]
	switch {
	case r.chance(0.05):
		n.name = kv.RootName // EnsureRootToken uses this name for the first token
		return &tokenChange{ensure: n.id}
	case r.chance(0.02):
		n.name = kv.RootName
		return &tokenChange{bootstrap: n.id}
	}
	t := &kv.NewAccessToken{ID: n.id, Name: n.name}
	if r.chance(0.7) {
		t.TTL = r.between(50*time.Millisecond, 5*time.Second).Round(time.Millisecond)
	}
	t.Roles = pick(r, nil, []string{"some"}, []string{"some", "other"}, []string{kv.AuthAdminRole}, []string{kv.RootName})
	if len(t.Roles) > 0 && t.Roles[0] == kv.AuthAdminRole {
		a.tokenManager = n
	}
	if r.chance(0.5) {
		t.Permissions = []kv.Permission{{Access: kv.ReadWriteAccess, Key: []byte("k"), End: []byte(pick(r, "l", "k002"))}}
	}
	return &tokenChange{create: t}
}

// newTokenID returns an unused token ID.
func (a *authAdmin) newTokenID() (id kv.TokenID) {
	binary.BigEndian.PutUint64(id[:], a.sim.clientRand.Uint64()|1)
	return id
}

// modelToken is an access token in the reference model. Its permissions are stored separately, in
// auth.Tables.
type modelToken struct {
	user        string  // user name of the caller
	expires     kv.Time // 0: never
	requestedAt int64   // virtual time of the request that created the token
	ttl         time.Duration
}

// advanceTime sets the cluster time of the reference model and removes expired access tokens.
func (m *model) advanceTime(s *simulation, now kv.Time) {
	m.now = max(m.now, now)
	for id, t := range m.tokens {
		if t.expires != 0 && t.expires <= m.now {
			s.checkMinimumLifetime("access token", t.requestedAt, t.ttl)
			s.stats.expired++
			delete(m.tokens, id)
		}
	}
	m.auth, _ = m.auth.ExpireAccessTokens(m.now)
}

// subject returns the permissions of a user or access token. It reports a violation if package auth
// and the reference model disagree on whether the token is valid.
func (m *model) subject(c *kv.Caller) auth.Subject {
	if c.Token == 0 {
		return m.auth.Subject([]byte(c.User), c.AuthRevision)
	}
	s := m.auth.TokenSubject(auth.Credentials{Name: []byte(c.User), Mark: c.Token}, nil, m.now)
	good := !m.auth.Enabled()
	for id, t := range m.tokens {
		good = good || id.Mark() == c.Token && t.user == c.User
	}
	if known := s.CheckRight(kv.AnyUser) == nil; known != good {
		violate("access token of %q: valid is %v, but %v in the model", c.User, known, good)
	}
	return s
}

func (m *model) changeToken(c *command) error {
	a := c.tokenChange
	if c.caller != nil {
		s := m.subject(c.caller)
		if err := s.CheckRight(kv.ManageAuth); err != nil {
			return err
		}
		forRoot := a.create == nil && m.auth.AccessTokenIsRoot(a.revoke) || a.create != nil && len(a.create.Roles) > 0 && a.create.Roles[0] == kv.RootName
		if !s.IsRoot() && (forRoot || a.create == nil && a.revoke == kv.TokenID{}) {
			return kv.ErrPermissionDenied
		}
	}
	var next *auth.Tables
	id, err := kv.TokenID{}, error(nil)
	switch none := (kv.TokenID{}); {
	case a.create != nil:
		n := kv.AccessToken{ID: a.create.ID, Name: a.create.Name, Roles: a.create.Roles, Permissions: a.create.Permissions, Created: m.now}
		if a.create.TTL != 0 {
			n.Expires = m.now.Add(a.create.TTL)
		}
		id = n.ID
		next, err = m.auth.CreateAccessToken(&n)
	case a.revoke != none:
		next, err = m.auth.RevokeAccessToken(a.revoke)
	case a.ensure != none:
		id = a.ensure
		next, err = m.auth.EnsureRootToken(id, m.now)
	default:
		id = a.bootstrap
		next, err = m.auth.Bootstrap(id, m.now)
	}
	if err != nil {
		return err
	}
	m.auth = next
	if id == (kv.TokenID{}) {
		delete(m.tokens, a.revoke)
	} else {
		made, _ := next.AccessToken(id)
		m.tokens[id] = &modelToken{user: kv.TokenUser(id, made.Name)}
	}
	if a.create != nil && a.create.TTL != 0 {
		t := m.tokens[id]
		t.expires, t.requestedAt, t.ttl = m.now.Add(a.create.TTL), c.proposedAt, a.create.TTL
	}
	if got := len(m.auth.AccessTokens()); got != len(m.tokens) {
		violate("%d access tokens exist, but %d in the model", got, len(m.tokens))
	}
	return nil
}
