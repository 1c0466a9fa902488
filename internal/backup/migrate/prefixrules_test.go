package migrate_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/backup/migrate"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/schema"
)

func mustSucceed(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestCopyShrinksValuesFirstInFullQuota(t *testing.T) {
	ctx, must := t.Context(), mustSucceed(t)
	from, node := kvtest.NewModel(kv.Limits{}), concordtest.Start(t, 1).Node(0)
	to := struct {
		kv.Store
		kv.QuotaAdmin
	}{node, node.Capabilities().Quotas}
	for i := range 200 { // two transactions
		key, values := fmt.Sprintf("q/%03d", i), []string{"x", ""}
		must(kv.Put(ctx, from, key, values[i/100]))
		must(kv.Put(ctx, to, key, values[1-i/100]))
	}
	must(to.SetQuota(ctx, kv.QuotaChange{Prefix: "q/", MaxBytes: new(int64(1100))}))
	source, err := migrate.FromStore(ctx, from)
	must(source, err)
	c := migrate.New(migrate.Plan{From: source, To: to, Prefix: []byte("q/")})
	must(nil, c.Run(ctx))
	if sum := c.Summary(); sum.Keys != 200 || sum.Written != 200 || sum.Unchanged != 0 {
		t.Errorf("got %+v, want 200 written keys", sum)
	}
}

func TestCopyDeletesOnlyWholeOptionalMaps(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	must := mustSucceed(t)
	from, to := kvtest.NewModel(kv.Limits{}), concordtest.Start(t, 1, concord.Schemas(schema.Compile)).Node(0)
	must(nil, to.Capabilities().Schemas.SetSchema(ctx, kv.Schema{Prefix: "w/", Document: `{"additionalProperties": {"required": ["c"]}}`}))
	must(kv.Put(ctx, to, "w/extra/c", "1"))
	for _, key := range []string{"w/whole/c", "w/part/c", "w/part/other"} {
		must(kv.Put(ctx, from, key, "1"))
	}
	source, err := migrate.FromStore(ctx, from)
	must(source, err)
	c := migrate.New(migrate.Plan{From: source, To: to, Prefix: []byte("w/"), Delete: true})
	must(nil, c.Run(ctx))
	must(kv.Delete(ctx, from, "w/whole/c"))
	must(kv.Delete(ctx, from, "w/part/c"))
	err = c.Follow(ctx, func() {
		if c.Summary().Changes == 2 {
			cancel()
		}
	})
	if sum := c.Summary(); !errors.Is(err, kv.ErrSchemaViolation) || sum.Deleted != 1 || sum.Changes != 1 {
		t.Errorf("got %+v, %v; want a violation only for the last deletion", sum, err)
	}
}

func TestCopyKeepsRequiredKeyBesideKeysOfTarget(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	must := mustSucceed(t)
	from, to := kvtest.NewModel(kv.Limits{}), concordtest.Start(t, 1, concord.Schemas(schema.Compile)).Node(0)
	must(nil, to.Capabilities().Schemas.SetSchema(ctx, kv.Schema{Prefix: "w/", Document: `{"required": ["port"]}`}))
	must(to.Grant(ctx, kv.Grant{ID: 7, TTL: time.Hour}))
	must(kv.Put(ctx, to, "w/log", "1", kv.WithLease(7)))
	must(kv.Put(ctx, to, "w/port", "1"))
	source, err := migrate.FromStore(ctx, from)
	must(source, err)
	must(kv.Put(ctx, from, "w/port", "1"))
	must(kv.Delete(ctx, from, "w/port"))
	follower := migrate.New(migrate.Plan{From: source, To: to, Prefix: []byte("w/"), Delete: true})
	for i, err := range []error{
		migrate.New(migrate.Plan{From: source, To: to, Prefix: []byte("w/port"), Delete: true}).Run(ctx),
		migrate.New(migrate.Plan{From: source, To: to, Prefix: []byte("w/"), Delete: true, KeepLeased: true}).Run(ctx),
		follower.Follow(ctx, func() {
			if follower.Summary().Changes == 2 {
				cancel()
			}
		}),
	} {
		if !errors.Is(err, kv.ErrSchemaViolation) {
			t.Errorf("copy %d: got %v, want a violation", i, err)
		}
	}
}
