package daemon

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/layout/revokedkey"
	"github.com/concord-kv/concord/internal/member"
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
		var log strings.Builder
		logger := slog.New(slog.NewTextHandler(&log, nil))
		for i := range 3 {
			go func() { must(nil, s.revocationsTask(cluster.Node(i), logger)(ctx, nil)) }()
		}
		time.Sleep(time.Second)
		if n := member.Of(node).Keys().Machine.WatcherCount(); n != 0 {
			t.Errorf("the metrics show %d watches without a client", n)
		}
		for range 2 {
			must(node.Delete(ctx, record))
			must(node.Delete(ctx, other))
			time.Sleep(2 * time.Second)
			if got, err := node.Get(ctx, record, kv.Strong); err != nil || got.Version != 1 {
				t.Errorf("the record has version %d, %v", got.Version, err)
			}
			if _, err := node.Get(ctx, other, kv.Strong); !errors.Is(err, kv.ErrKeyNotFound) {
				t.Errorf("a key that is no record: %v", err)
			}
		}

		must(node.Put(ctx, other, ""))
		must(node.Capabilities().Quotas.SetQuota(ctx, kv.QuotaChange{Prefix: revokedkey.Prefix, MaxKeys: new(int64(1))}))
		must(node.Delete(ctx, record))
		time.Sleep(5 * time.Second)
		must(nil, node.Capabilities().Quotas.RemoveQuota(ctx, revokedkey.Prefix))
		time.Sleep(2 * time.Second)
		must(node.Get(ctx, record, kv.Strong))
		synctest.Wait()
		if n := strings.Count(log.String(), "cannot record the revocation"); n != 3 {
			t.Errorf("three members have logged %d warnings about the quota", n)
		}
	})
}
