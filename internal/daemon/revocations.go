package daemon

import (
	"context"
	"log/slog"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/internal/member/keyhost"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// maxRevocations limits the cost of keys that clients have put below [revokedkey.Prefix].
const maxRevocations = 10_000

// revocations creates each deleted key of package revokedkey again. Otherwise a deletion of all
// keys would let a new member add a revoked token from its --root-token-file.
//
// It reads the state directly, because the metrics would attribute a watch or a read to a client.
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
		authChanged := keyhost.Of(r.node).Machine.AuthChanged() // a revocation follows its record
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
	view := keyhost.Of(r.node).Machine.View()
	defer view.Close()
	prefix := []byte(revokedkey.Prefix)
	all := kv.Range{Key: prefix, End: kv.Prefix(prefix), KeysOnly: true, NoCount: true, Limit: maxRevocations}
	res, _ := view.Range(&all) // fails only after the member has stopped
	for _, k := range res.KVs {
		if key := string(k.Key); revokedkey.Is(key) && len(r.seen) < maxRevocations {
			r.seen[key] = true
		}
	}
}

func (r *revocations) restoreMissing(ctx context.Context) {
	for key := range r.seen { // the order has no effect
		if _, exists := keyhost.Of(r.node).Machine.Get([]byte(key)); exists {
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
