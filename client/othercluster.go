package client

import (
	"github.com/concord-kv/concord/internal/keys/retry"
)

// Is makes [ErrOtherCluster] match retry.ErrOtherCluster in errors.Is. Package config can then
// recognize the error without importing package client.
func (f ConnectFailure) Is(target error) bool {
	return f == ErrOtherCluster && target == retry.ErrOtherCluster
}
