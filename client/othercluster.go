package client

import (
	"github.com/concord-kv/concord/internal/keys/retry"
)

// Is lets package config recognize [ErrOtherCluster] without an import of this package.
func (f ConnectFailure) Is(target error) bool {
	return f == ErrOtherCluster && target == retry.ErrOtherCluster
}
