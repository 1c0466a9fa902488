package adminapi

import (
	"context"

	"github.com/concord-kv/concord/internal/api/wire"
)

func (a *api) level(ctx context.Context, _ *wire.None) (wire.Level, error) {
	admin, err := supported(a.caps.Level)
	if err != nil {
		return wire.Level{}, err
	}
	l, err := admin.Level(ctx)
	return wire.Level(l), err
}

func (a *api) raiseLevel(ctx context.Context, c *wire.LevelChange) (wire.Level, error) {
	admin, err := supported(a.caps.Level)
	if err != nil {
		return wire.Level{}, err
	}
	if err := admin.RaiseLevel(ctx, c.Level); err != nil {
		return wire.Level{}, err
	}
	return a.level(ctx, nil)
}
