package config

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/configfile/apply"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// commitPlan prints the planned changes, prompts for confirmation on a terminal, and writes them.
func commitPlan(ctx context.Context, env *cmdutil.Env, s *client.Client, o *applyOptions, file *configfile.File, p *apply.Plan) error {
	if env.Format != "json" {
		if err := printChanges(&env.Printer, p, 0); err != nil {
			return err
		}
	}
	if env.Interactive() && len(p.Changes) > 0 {
		_, _, deletions := countChanges(p)
		if err := env.Confirm(ctx, output.Effect(len(p.Changes), deletions)); err != nil {
			return err
		}
	}
	readers, err := startRollout(ctx, env, s, o, p)
	if err != nil {
		return err
	}
	if err := o.prepareSchema(ctx, s, p); err != nil {
		return err
	}
	replan := func() (*apply.Plan, error) { return checkAgain(ctx, env, s, o, file, p) }
	revision, unchecked, err := commitChecked(ctx, s, p, env.Interactive() || o.schema != nil, replan)
	if err == nil && unchecked != "" {
		fmt.Fprintf(env.Err, "note: the check of a schema could not include concurrent changes, because %s\n", unchecked)
	}
	switch {
	case errors.Is(err, apply.ErrConflict):
		return usererr.WithHint(err, "Run the command again to see the new differences.")
	case p.OnlyLists() && cannotWrite(err): // all keys have their values
		fmt.Fprintf(env.Err, "warning: the list of keys is not updated, so --prune of another configuration can delete them: %v\n", err)
	case apply.IsTooLarge(err):
		return usererr.WithHint(fmt.Errorf("apply %d changes: %w", len(p.Changes), err),
			"Nothing was written. Apply parts of the configuration with their own --prefix, or start the members with a higher limit.")
	case err != nil:
		return err
	}
	written := revision
	if p.OnlyLists() { // readers see no change, and --undo-if has nothing to revert
		written = 0
	}
	if env.Format == "json" {
		return cmp.Or(printChanges(&env.Printer, p, revision), readers.await(ctx, p, written))
	}
	if revision != 0 {
		fmt.Fprintf(env.Err, "OK, revision %d\n", revision)
	}
	if len(p.Changes) > 0 {
		env.HintUndo(ctx, s, revision)
	}
	return readers.await(ctx, p, written)
}

// cannotWrite reports whether a transaction has failed for lack of a permission or of space.
func cannotWrite(err error) bool {
	return kv.CodeOf(err) == kv.PermissionDenied || errors.Is(err, kv.ErrNoSpace) || apply.IsTooLarge(err)
}

// commitChecked commits a plan. If the plan is stale, or another client has written related keys,
// it commits the result of replan instead, which must fail unless the changes are those shown.
// unchecked is the reason for which the commit did not depend on the related keys, if any.
func commitChecked(ctx context.Context, c *client.Client, shown *apply.Plan, stale bool, replan func() (*apply.Plan, error),
) (revision kv.Revision, unchecked string, err error) {
	const attempts = 20
	pause := retry.Backoff{First: 10 * time.Millisecond, Max: 300 * time.Millisecond}
	for p, attempt := shown, 1; ; attempt++ {
		if attempt > 1 || stale {
			if p, err = replan(); err != nil {
				return 0, "", err
			}
		}
		revision, err = p.Commit(ctx, c)
		var reason string
		switch outdated := errors.Is(err, apply.ErrOutdated); {
		case outdated && attempt < attempts && pause.Wait(ctx):
			continue
		case outdated:
			reason = "other clients keep changing its keys"
		case apply.IsTooLarge(err):
			reason = "it has too many keys"
		}
		// As a last resort, commit the plan without its dependence on the related keys.
		// Concurrent writes to those keys then go unnoticed.
		if reason == "" || !p.DropDependence() {
			return revision, "", err
		}
		revision, err = p.Commit(ctx, c)
		return revision, reason, err
	}
}

// checkAgain plans the changes again from the current keys, and validates them against the schemas.
// It fails if the changes differ from the plan that was shown to the user.
func checkAgain(ctx context.Context, env *cmdutil.Env, c *client.Client, o *applyOptions, file *configfile.File,
	shown *apply.Plan,
) (*apply.Plan, error) {
	p, err := o.plan(ctx, c, file)
	if err == nil {
		err = shown.Conflict(p)
	}
	if err != nil {
		return nil, err
	}
	var found bytes.Buffer // the first check has printed the warnings
	if err = checkSchemas(ctx, &found, c, o, file, p); err != nil {
		_, _ = found.WriteTo(env.Err) // an error of this write is less important than err
	}
	return p, err
}
