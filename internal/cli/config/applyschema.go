package config

import (
	"context"
	"errors"
	"fmt"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/config/configfile/apply"
	"github.com/concord-kv/concord/kv"
)

// schemaKeyLevel is the feature level from which a transaction can change a schema. A cluster of
// 0.8.0 can be below it, and then stores the key of a schema like any other key, without an error.
const schemaKeyLevel = 4

// loadSchema reads and compiles the --schema file. If the prefix already has a schema, the new one
// inherits its options.
func (o *applyOptions) loadSchema(ctx context.Context, env *cmdutil.Env, c *client.Client) error {
	if o.schemaFile == "" {
		return nil
	}
	next := kv.Schema{Prefix: o.prefix, Strict: true}
	if old, err := c.Schema(ctx, o.prefix); err == nil {
		next, o.oldSchema = old, &old
	} else if !errors.Is(err, kv.ErrSchemaNotFound) {
		return err
	}
	if level, err := c.Level(ctx); err != nil {
		return err
	} else if level.Current < schemaKeyLevel {
		return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "--schema needs feature level %d; nothing was written", schemaKeyLevel),
			"run 'concord cluster level --raise'")
	}
	compiled, err := loadSchemaFile(env.Streams, o.schemaFile, next)
	if err == nil {
		o.schema = &compiled.Schema
		compiled.warnOfIgnored(env.Err)
	}
	return err
}

// prepareSchema makes sure that 'concord undo' can later restore the current schema.
func (o *applyOptions) prepareSchema(ctx context.Context, c *client.Client, p *apply.Plan) error {
	if !p.SchemaLacksKey {
		return nil
	}
	// Set the old schema again, so that the cluster also stores it as a key (see package
	// schemakey). 'concord undo' needs that key to restore the schema.
	if err := c.SetSchema(ctx, *o.oldSchema); err != nil {
		return fmt.Errorf("record the old schema: %w", err)
	}
	return nil
}
