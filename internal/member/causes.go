package member

import (
	"errors"

	"github.com/concord-kv/concord/kv"
)

// These errors identify why a member could not start. A program can test for them with [errors.Is],
// and then tell the user which of its commands solves the problem.
var (
	ErrNoSecret = errors.New("the cluster secret is missing")
	ErrNoPeers  = errors.New("the member has no peers from which it could copy the data")
)

// withCause returns an error that has the message of err, and for which [errors.Is] also finds
// cause.
func withCause(cause error, err *kv.Error) error {
	err.Err = errors.Join(err.Err, cause)
	return err
}
