package access

import (
	"context"
	"slices"

	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// SecretKeys implements [wiring.Access]. It returns the rules that say which keys hold secrets. If
// no majority is reachable, it returns this member's local copy of the rules.
func (a *Access) SecretKeys(ctx context.Context) (_ keyclass.SecretRules, excluded []string, _ error) {
	short, cancel := context.WithTimeout(ctx, a.host.ElectionTimeout)
	defer cancel()
	_ = a.host.Path.Barrier(short, kv.Strong)
	if err := a.Authorize(ctx, kv.AnyUser); err != nil {
		return keyclass.SecretRules{}, nil, err
	}
	subject := a.host.Machine.Subject(a.Caller(ctx))
	hidden, err := subject.HiddenPrefixes()
	if err != nil {
		return keyclass.SecretRules{}, nil, err
	}
	return a.host.Machine.SecretKeys(), slices.DeleteFunc(slices.Clone(a.host.Machine.History().Exclude), hidden), nil
}

func (a *Access) ChangeSecretKeys(ctx context.Context, r keyclass.SecretRules, remove bool) error {
	_, err := a.host.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeSecretKeys(dst, r, remove) })
	return err
}
