package adminapi

import (
	"cmp"
	"context"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

func (a *api) quotas(ctx context.Context, _ *wire.None) (out wire.Quotas, err error) {
	admin, err := supported(a.caps.Quotas)
	if err != nil {
		return out, err
	}
	all, err := admin.Quotas(ctx)
	return wire.FromQuotas(all), err
}

func (a *api) setQuota(ctx context.Context, c *wire.QuotaChange) (out wire.Quota, err error) {
	admin, err := supported(a.caps.Quotas)
	if err != nil {
		return out, err
	}
	q, err := admin.SetQuota(ctx, kv.QuotaChange(*c))
	return wire.Quota(q), err
}

// removeRule returns an HTTP handler that removes the quota or the schema of a key prefix, by
// calling remove(admin, ctx, prefix).
func removeRule[T any](
	admin T, remove func(T, context.Context, string) error,
) func(*httpapi.Request, *wire.None) (wire.RemovedRule, error) {
	return func(r *httpapi.Request, _ *wire.None) (wire.RemovedRule, error) {
		r.Params.Require("prefix", "app/")
		out := wire.RemovedRule{Prefix: r.Params.Text("prefix")}
		if _, err := supported(admin); err != nil || r.Params.Err() != nil {
			return out, cmp.Or(err, r.Params.Err())
		}
		return out, remove(admin, r.Context(), out.Prefix)
	}
}

func (a *api) schemas(r *httpapi.Request, _ *wire.None) (out wire.KeySchemas, err error) {
	prefix := r.Params.Text("prefix")
	admin, err := supported(a.caps.Schemas)
	if err = cmp.Or(err, r.Params.Err()); err != nil {
		return out, err
	}
	if prefix != "" {
		s, err := admin.Schema(r.Context(), prefix)
		return wire.FromSchemas([]kv.Schema{s}), err
	}
	all, err := admin.Schemas(r.Context())
	return wire.FromSchemas(all), err
}

func (a *api) setSchema(ctx context.Context, s *wire.KeySchema) (out wire.KeySchema, err error) {
	admin, err := supported(a.caps.Schemas)
	if err != nil {
		return out, err
	}
	if err := admin.SetSchema(ctx, kv.Schema(*s)); err != nil {
		return out, err
	}
	stored, _ := admin.Schema(ctx, s.Prefix) // the change has succeeded
	return wire.KeySchema{Prefix: s.Prefix, Warn: s.Warn, Strict: s.Strict || stored.Strict}, nil
}

func (a *api) checkWrites(ctx context.Context, p *wire.PlannedWrites) (out wire.Violations, err error) {
	admin, err := supported(a.caps.Schemas)
	if err != nil {
		return out, err
	}
	all, err := admin.CheckWrites(ctx, wire.ToWrites(p))
	return wire.FromViolations(all), err
}
