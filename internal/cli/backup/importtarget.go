package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// whileTargetRemains calls work, which imports keys into the target cluster. It aborts work if that
// cluster is restored or recreated, because the keys imported so far are then lost. It detects this
// by watching key, which the caller must be allowed to read.
func whileTargetRemains(ctx context.Context, target kv.Watcher, key []byte, work func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	lost := make(chan error, 1)
	go func() {
		defer cancel()
		lost <- watchTarget(ctx, target, key)
	}()
	err := work(ctx)
	cancel()
	return cmp.Or(<-lost, err)
}

// watchTarget watches key, and returns an error if the target cluster was replaced or the watch has
// failed permanently. It returns nil when ctx ends.
func watchTarget(ctx context.Context, target kv.Watcher, key []byte) error {
	for pause := (retry.Backoff{}); ctx.Err() == nil; pause.Wait(ctx) {
		for _, err := range target.Watch(ctx, kv.WatchRequest{Key: key}) {
			switch {
			case err == nil, ctx.Err() != nil, retry.Temporary(err):
			case errors.Is(err, keymirror.ErrReplaced), !errors.Is(err, kv.ErrCompacted):
				return fmt.Errorf("watch the target: %w", err)
			}
		}
	}
	return nil
}
