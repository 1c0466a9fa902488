package daemon

import (
	"context"
	"log/slog"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// maxRevocations limits the cost of keys that clients have put among the records of revocations.
const maxRevocations = 10_000

// revocations creates each deleted key of package revokedkey again. Otherwise a deletion of all
// keys would let a new member add a revoked token from its --root-token-file.
//
// It reads through [member.Door], because the metrics would attribute a watch or a read to a client.
type revocations struct {
	node   *concord.Node
	log    *slog.Logger
	seen   map[string]bool // keys
	warned bool
}

// revocationsTask returns a task that does nothing without --env prod.
func (s *Settings) revocationsTask(node *concord.Node, log *slog.Logger) process.Task {
	r := &revocations{node: node, log: log, seen: map[string]bool{}}
	return func(ctx context.Context, _ *server.Server) error {
		if s.prod() {
			r.run(ctx)
		}
		return nil
	}
}

func (r *revocations) run(ctx context.Context) {
	for {
		authChanged := member.Of(r.node).AuthChanged() // a revocation follows its record
		r.remember()
		r.restoreMissing(ctx)
		select {
		case <-ctx.Done():
			return
		case <-authChanged:
		case <-wakeup.After(time.Second):
		}
	}
}

func (r *revocations) remember() {
	for _, key := range member.Of(r.node).Revocations(maxRevocations) {
		if len(r.seen) < maxRevocations {
			r.seen[key] = true
		}
	}
}

func (r *revocations) restoreMissing(ctx context.Context) {
	for key := range r.seen { // the order has no effect
		if member.Of(r.node).HasRevocation(key) {
			continue
		}
		res, err := r.node.Txn(ctx, kv.Txn{
			Compare: []kv.Compare{{Key: []byte(key), Target: kv.CompareVersion, Relation: kv.Equal}}, // each member tries it
			Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(key)}},
		})
		if err != nil {
			r.reportFailure(ctx, key, err)
			return
		}
		if res.Succeeded {
			r.log.Info("restored the deleted record of a revoked root token", "key", key)
		}
	}
	r.warned = false
}

func (r *revocations) reportFailure(ctx context.Context, key string, err error) {
	if r.warned || ctx.Err() != nil || kv.CodeOf(err) == kv.Unavailable {
		return
	}
	r.warned = true
	r.log.Warn(logged.RevocationLost,
		"key", key, "error", err)
}
