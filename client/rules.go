package client

import (
	"context"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

var (
	_ kv.QuotaAdmin  = (*Client)(nil)
	_ kv.SchemaAdmin = (*Client)(nil)
)

// errNotText rejects text that is not valid UTF-8. The client must reject it, because the JSON
// encoder would silently replace the invalid bytes.
var errNotText = kv.Errorf(kv.InvalidArgument, "quotas and schemas must consist of valid UTF-8")

// sendRule calls the HTTP route e, which manages quotas or schemas. prefix is the key prefix of the
// quota or schema. It is sent as a query parameter, and can be empty.
func sendRule[Q, A any](ctx context.Context, c *Client, e *wire.Endpoint[Q, A], prefix string, request Q) (A, error) {
	return sendTo(ctx, c, e, "", queryOf(map[string]string{"prefix": prefix}), request)
}

// Quotas returns the quotas of key prefixes, each with its current usage. See [kv.QuotaAdmin].
func (c *Client) Quotas(ctx context.Context) (all []kv.Quota, _ error) {
	res, err := sendRule(ctx, c, &wire.GetQuotas, "", wire.None{})
	for _, q := range res.Quotas {
		all = append(all, kv.Quota(q))
	}
	return all, err
}

// SetQuota creates or changes a quota. See [kv.QuotaAdmin].
func (c *Client) SetQuota(ctx context.Context, change kv.QuotaChange) (kv.Quota, error) {
	if !utf8.ValidString(change.Prefix) {
		return kv.Quota{}, errNotText
	}
	q, err := sendRule(ctx, c, &wire.SetQuota, "", wire.QuotaChange(change))
	return kv.Quota(q), err
}

// RemoveQuota removes the quota of a prefix. See [kv.QuotaAdmin].
func (c *Client) RemoveQuota(ctx context.Context, prefix string) error {
	_, err := sendRule(ctx, c, &wire.RemoveQuota, prefix, wire.None{})
	return err
}

// Schemas lists the schemas. The result omits the text of each schema, which [Client.Schema]
// returns. See [kv.SchemaAdmin].
func (c *Client) Schemas(ctx context.Context) (all []kv.Schema, _ error) {
	res, err := sendRule(ctx, c, &wire.GetSchemas, "", wire.None{})
	for _, s := range res.Schemas {
		all = append(all, kv.Schema(s))
	}
	return all, err
}

// Schema returns the schema of a prefix. See [kv.SchemaAdmin].
func (c *Client) Schema(ctx context.Context, prefix string) (kv.Schema, error) {
	res, err := sendRule(ctx, c, &wire.GetSchemas, prefix, wire.None{})
	if err != nil {
		return kv.Schema{}, err
	}
	if len(res.Schemas) != 1 || res.Schemas[0].Prefix != prefix {
		return kv.Schema{}, kv.ErrSchemaNotFound
	}
	return kv.Schema(res.Schemas[0]), nil
}

// SetSchema creates or replaces a schema. See [kv.SchemaAdmin].
func (c *Client) SetSchema(ctx context.Context, s kv.Schema) error {
	if !utf8.ValidString(s.Prefix) || !utf8.ValidString(s.Document) {
		return errNotText
	}
	_, err := sendRule(ctx, c, &wire.SetSchema, "", wire.KeySchema(s))
	return err
}

// RemoveSchema removes the schema of a prefix. See [kv.SchemaAdmin].
func (c *Client) RemoveSchema(ctx context.Context, prefix string) error {
	_, err := sendRule(ctx, c, &wire.RemoveSchema, prefix, wire.None{})
	return err
}

// CheckWrites checks writes against the schemas, without executing them. See [kv.SchemaAdmin].
func (c *Client) CheckWrites(ctx context.Context, ops []kv.Op) (all []kv.Violation, _ error) {
	res, err := sendRule(ctx, c, &wire.CheckWrites, "", wire.FromWrites(ops))
	for _, v := range res.Violations {
		all = append(all, kv.Violation(v))
	}
	return all, err
}
