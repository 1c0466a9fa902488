// Package localfault marks the error of a write that only this member cannot store.
//
// Code in the process of the member has no other member to try, so the mark changes nothing for it.
// An error that counted as temporary would make that code retry at the same member. Only the APIs
// read the mark, and send a client to its next endpoint.
package localfault

import (
	"errors"

	"github.com/concord-kv/concord/kv"
)

type marked struct {
	error
	cause string
}

func (m *marked) Unwrap() error { return m.error }

// Mark returns err with the mark. The write must have changed nothing, and a majority of the voters
// must be known to have room for it. cause describes the fault for a client.
func Mark(err error, cause string) error { return &marked{error: err, cause: cause} }

// ForClient returns the error that a remote client receives instead of err, or nil if err has no
// mark. The result wraps [kv.ErrNoLeader], after which all released clients try another member.
func ForClient(err error) *kv.Error {
	m, isMarked := errors.AsType[*marked](err)
	if !isMarked || errors.Is(err, kv.ErrUnavailable) { // another step of the request can have an unknown outcome
		return nil
	}
	return &kv.Error{Code: kv.Unavailable, Err: kv.ErrNoLeader, Message: m.cause + ", so it rejects puts; use another member"}
}
