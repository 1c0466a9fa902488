package member

import (
	"errors"

	"github.com/concord-kv/concord/kv"
)

// Causes of a failed start, for which a program can advise its own commands.
var (
	ErrNoSecret = errors.New("the cluster secret is missing")
	ErrNoPeers  = errors.New("the member has no peers from which it could copy the data")
)

// withCause makes err match cause, and keeps its message.
func withCause(cause error, err *kv.Error) error {
	err.Err = errors.Join(err.Err, cause)
	return err
}
