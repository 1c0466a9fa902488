package access

import (
	"context"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Expired reports whether the token or login with the given [kv.TokenID.Mark] has expired by the
// local wall clock. The state machine may expire it later, because its clock stops while the
// cluster is down.
func Expired(m *machine.Machine, mark uint64) bool {
	deadline := m.WallDeadline(mark)
	return deadline != 0 && m.AuthTables().Enabled() && time.Now().UnixMilli() >= deadline
}

// ignoredDowntime is a tolerance: withRealExpiry corrects a token's expiry time only if it is wrong
// by more than this. Otherwise small clock differences would change the reported expiry at each
// request.
const ignoredDowntime = 10 * time.Second

// withRealExpiry corrects each token's Expires field to match the token's wall-clock deadline.
// After an outage Expires is too late, because it is measured by a clock that stops while the
// cluster is down.
func withRealExpiry(t *auth.Tables, now kv.Time, tokens ...kv.AccessToken) []kv.AccessToken {
	for i := range tokens {
		deadline := t.Deadline(tokens[i].ID.Mark())
		if deadline == 0 {
			continue
		}
		left := max(0, time.Until(time.UnixMilli(deadline)))
		leftInClusterTime := tokens[i].Expires.Sub(now)
		if left == 0 || left+ignoredDowntime < leftInClusterTime {
			tokens[i].Expires = max(1, now.Add(left))
		}
	}
	return tokens
}

func (a *Access) ExpiredTokens(ctx context.Context) ([]auth.ExpiredToken, error) {
	const visible = 7 * 24 * time.Hour
	t, _, err := a.readAuth(ctx, func(s auth.Subject) error { return s.CheckRight(kv.ManageAuth) })
	if err != nil {
		return nil, err
	}
	isOld := func(e auth.ExpiredToken) bool { return time.Since(time.UnixMilli(e.Deadline)) > visible }
	return slices.DeleteFunc(slices.Clone(t.ExpiredTokens()), isOld), nil
}

// findCaller returns the owner of a token, and whether the token should be renewed.
func (a *Access) findCaller(id kv.TokenID) (c kv.Caller, renew, ok bool) {
	now := time.Now()
	c, renew, ok = a.host.Machine.TokenCaller(id, auth.Hour(now))
	// Check the wall clock too. The state machine can expire a login too late, because its clock
	// stops while the cluster is down.
	if login := a.host.Machine.LoginToken(c.Token); login != nil && login.WallDeadline != 0 {
		left := login.WallDeadline - now.UnixMilli()
		renew = renew || left < int64(login.TTL)/2
		ok = ok && left > 0
	}
	return c, renew, ok
}
