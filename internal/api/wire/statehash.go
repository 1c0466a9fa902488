package wire

import (
	"context"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// MayReadHash reports whether the caller may see the state hash. Two hashes can confirm a guess of
// the write between them, so the caller must be permitted to take backups. Unlike [kv.Authorizer],
// MayReadHash does not wait for a quorum, and reports no denial.
func MayReadHash(ctx context.Context, caps *kv.Capabilities) bool {
	if caps.CallerPermissions == nil {
		return caps.Auth == nil || !caps.Auth.Auth().Enabled
	}
	roles, _, _ := caps.CallerPermissions(ctx) // an invalid caller has no roles
	return slices.Contains(roles, kv.RootName) || slices.Contains(roles, kv.BackupRole)
}
