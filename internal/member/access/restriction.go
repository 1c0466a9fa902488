package access

import (
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// restriction is a change that can end a credential. It revokes Token, unless User or Limits is
// set.
type restriction struct {
	User   *auth.Change            `json:"user,omitempty"`
	Token  [len(kv.TokenID{})]byte `json:"token"`
	Limits *kv.TokenChange         `json:"limits,omitempty"`
}

// preview returns tables with the credentials that remain after r.
func (r restriction) preview(t *auth.Tables, by *auth.Subject) (*auth.Tables, error) {
	switch {
	case r.User != nil:
		return t.With(r.User)
	case r.Limits != nil:
		suspends := r.Limits.Suspended != nil && *r.Limits.Suspended
		return t.LimitAccessToken(by, r.Token, kv.TokenLimits{Suspended: suspends})
	}
	return t.RevokeAccessToken(r.Token)
}

func (r restriction) encode(dst []byte) []byte {
	switch {
	case r.User != nil:
		return machine.EncodeAuth(dst, r.User)
	case r.Limits != nil:
		return machine.EncodeTokenChange(dst, r.Token, *r.Limits)
	}
	return machine.EncodeRevokeAccessToken(dst, r.Token)
}

func (r restriction) revokesToken() bool { return r.User == nil && r.Limits == nil }
