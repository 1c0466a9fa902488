package doctor

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/kv"
)

func (d *Doctor) HasUser(name string) bool {
	_, err := d.host.Machine.AuthTables().User(name)
	return err == nil
}

func (d *Doctor) InvalidToken(token string, from netip.Addr) *wiring.ExpiredToken {
	d.host.Events.Failed(kv.WithAuthor(context.Background(), kv.Author{Address: from}), 0, kv.ErrInvalidAuthToken)
	id, err := kv.ParseSecretToken(token)
	all := d.host.Machine.AuthTables().ExpiredTokens()
	text := id.String()
	if i := slices.IndexFunc(all, func(e wiring.ExpiredToken) bool { return e.ID == text }); i >= 0 && err == nil {
		return &all[i]
	}
	return nil
}

func (d *Doctor) RevokedToken(token string) (name string) {
	id, err := kv.ParseSecretToken(token)
	all := d.revocations.latest.Load()
	if err != nil || all == nil {
		return ""
	}
	if i := slices.IndexFunc(*all, func(r revocation) bool { return r.id == id }); i >= 0 {
		return (*all)[i].name
	}
	return ""
}

// maxRevocations is the number of revoked tokens whose names a member remembers.
const maxRevocations = 256

type revocation struct {
	id   kv.TokenID
	name string
}

// revocations observes the access tokens, because the state forgets a revoked one.
type revocations struct {
	seen   *auth.Tables // owned by [Doctor.Run]
	latest atomic.Pointer[[]revocation]
}

func (r *revocations) observe(tables *auth.Tables, now kv.Time) {
	before := r.seen
	r.seen = tables
	if before == nil || before == tables {
		return
	}
	var all []revocation
	if known := r.latest.Load(); known != nil {
		all = slices.Clone(*known)
	}
	for _, token := range before.AccessTokens() {
		hasExpired := token.Expires != 0 && token.Expires <= now
		if !hasExpired && !tables.KnowsToken(token.ID) {
			all = appendBounded(all, maxRevocations, revocation{id: token.ID, name: cmp.Or(token.Name, token.ID.String())})
		}
	}
	r.latest.Store(&all)
}
