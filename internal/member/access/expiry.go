package access

import (
	"context"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Expired reports whether the access token or external login with a [kv.TokenID.Mark] has expired by the clock of this
// machine. After downtime, the state machine deletes it only later.
func Expired(m *machine.Machine, mark uint64) bool {
	deadline := m.WallDeadline(mark)
	return deadline != 0 && m.AuthTables().Enabled() && time.Now().UnixMilli() >= deadline
}

// ignoredDowntime keeps the reported expiry constant although clocks differ.
const ignoredDowntime = 10 * time.Second

// withRealExpiry subtracts the downtime of the cluster from the remaining time of the tokens.
func withRealExpiry(t *auth.Tables, now kv.Time, tokens ...kv.AccessToken) []kv.AccessToken {
	for i := range tokens {
		deadline := t.Deadline(tokens[i].ID.Mark())
		left := max(0, time.Until(time.UnixMilli(deadline)))
		if deadline != 0 && (left == 0 || left+ignoredDowntime < tokens[i].Expires.Sub(now)) {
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

// findCaller adds the clock of this machine to the check of the state machine.
func (a *Access) findCaller(id kv.TokenID) (c kv.Caller, renew, ok bool) {
	now := time.Now()
	c, renew, ok = a.host.Machine.TokenCaller(id, auth.Hour(now))
	if login := a.host.Machine.LoginToken(c.Token); login != nil && login.WallDeadline != 0 {
		left := login.WallDeadline - now.UnixMilli()
		return c, renew || left < int64(login.TTL)/2, ok && left > 0
	}
	return c, renew, ok
}
