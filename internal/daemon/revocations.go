package daemon

import (
	"context"
	"log/slog"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// revocationsTask returns the task that creates each deleted key of package revokedkey again.
// Otherwise a deletion of all keys would let a new member add a revoked token from its
// --root-token-file. The task does nothing without --env prod.
func (s *Settings) revocationsTask(node *concord.Node, log *slog.Logger) process.Task {
	return func(ctx context.Context, _ *server.Server) error {
		if !s.prod() {
			return nil
		}
		for view, err := range keymirror.Views(ctx, node, revokedkey.Prefix, keymirror.Prefix(revokedkey.Prefix, kv.Eventual)) {
			if err != nil {
				break // the member has stopped, and reports the cause itself
			}
			for _, name := range view.Changed {
				if _, exists := view.Keys[name]; !exists && revokedkey.IsName(name) {
					restoreRevocation(ctx, node, log, name)
				}
			}
		}
		return nil
	}
}

// restoreRevocation retries until the key exists or ctx ends, because a quota or an alarm can end.
func restoreRevocation(ctx context.Context, node *concord.Node, log *slog.Logger, name string) {
	const retryInterval = 5 * time.Second
	key := []byte(revokedkey.Prefix + name)
	for {
		res, err := node.Txn(ctx, kv.Txn{
			Compare: []kv.Compare{{Key: key, Target: kv.CompareVersion, Relation: kv.Equal}}, // each member tries it
			Success: []kv.Op{{Kind: kv.OpPut, Key: key}},
		})
		if err == nil {
			if res.Succeeded {
				log.Info("restored the deleted record of a revoked root token", "token", name)
			}
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(retryInterval):
		}
	}
}
