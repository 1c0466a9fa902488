package adminapi

import (
	"context"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

func (a *api) rotateKeys(ctx context.Context, r *wire.KeyRotation) (wire.KeyRotationResult, error) {
	if a.caps.RotateKeys == nil {
		return wire.KeyRotationResult{}, kv.ErrUnsupported
	}
	result, err := a.caps.RotateKeys(ctx, kv.KeyRotation(*r))
	return wire.KeyRotationResult(result), err
}
