package daemon

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/kv"
)

func TestMembersRestoreEachRevocationOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(_ any, err error) {
			if err != nil {
				t.Error(err)
			}
		}
		ctx, cluster, s := t.Context(), concordtest.Start(t, 3), &Settings{Env: "prod"}
		node, record, other := cluster.Node(0), revokedkey.Of(kv.TokenID{1}), revokedkey.Prefix+"note"
		must(node.Put(ctx, record, ""))
		must(node.Put(ctx, other, ""))
		for i := range 3 {
			go func() { must(nil, s.revocationsTask(cluster.Node(i), slog.New(slog.DiscardHandler))(ctx, nil)) }()
		}
		time.Sleep(time.Second)
		for range 2 {
			must(node.Delete(ctx, record))
			must(node.Delete(ctx, other))
			time.Sleep(time.Second)
			if got, err := node.Get(ctx, record, kv.Strong); err != nil || got.Version != 1 {
				t.Errorf("the record has version %d, %v", got.Version, err)
			}
			if _, err := node.Get(ctx, other, kv.Strong); !errors.Is(err, kv.ErrKeyNotFound) {
				t.Errorf("a key that is no record: %v", err)
			}
		}
	})
}
