package access

import (
	"context"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// ChangeToken limits or suspends an access token.
func (a *Access) ChangeToken(ctx context.Context, id kv.TokenID, c kv.TokenChange) (t kv.AccessToken, h kv.Header, err error) {
	if err := a.Authorize(ctx, kv.ManageAuth); err != nil {
		return t, h, err
	}
	h, err = a.restrict(ctx, nil, restriction{Token: id, Limits: &c})
	if err != nil {
		return t, h, err
	}
	t, ok := a.host.Machine.AuthTables().AccessToken(id)
	if !ok {
		return t, h, kv.ErrTokenNotFound // it was revoked immediately
	}
	return t, h, nil
}

// LeaseRules returns the cluster's setting that restricts who may revoke a lease without keys. It
// is a linearizable read.
func (a *Access) LeaseRules(ctx context.Context) (kv.LeaseRules, error) {
	if err := a.host.Path.Barrier(ctx, kv.Strong); err != nil {
		return kv.LeaseRules{}, err
	}
	if err := a.Authorize(ctx, kv.AnyUser); err != nil {
		return kv.LeaseRules{}, err
	}
	return kv.LeaseRules{Protect: a.host.Machine.Settings().ProtectLeases}, nil
}

// SetLeaseRules changes the protection of leases.
func (a *Access) SetLeaseRules(ctx context.Context, r kv.LeaseRules) error {
	if err := a.Authorize(ctx, kv.ManageCluster); err != nil {
		return err
	}
	change := machine.SettingsChange{ProtectLeases: &r.Protect}
	_, err := a.host.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeSettings(dst, change) })
	return err
}
