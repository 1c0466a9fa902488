package rules

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

var errNoValidator = kv.Errorf(kv.FailedPrecondition,
	"this member has no validator for schemas: use another member, or open it with the option concord.Schemas(schema.Compile)")

// Check is the result of [Host.Check].
type Check struct {
	machine.Verdict
	causes []error // of Verdict.Invalid
}

// Check checks the writes in all branches of t against the schemas that this member knows. Only the state machine
// rejects t, because it selects the branches, and detects newer schemas and repeated requests.
func (h *Host) Check(ctx context.Context, t *kv.Txn) (c Check) {
	schemas, concerned := h.Machine.Schemas(), false
	if len(schemas.All()) > 0 {
		machine.EachWrite(t, func(op *kv.Op) { concerned = concerned || schemas.For(op) != nil })
	}
	if !concerned || h.authorize(ctx, t) != nil { // a caller without permission causes no work
		return c
	}
	author := kv.AuthorOf(ctx)
	if c.Schemas, c.Override = schemas.Revision, author != nil && author.OverrideSchema; c.Override {
		return c
	}
	var position uint64
	var warning *kv.Violation
	machine.EachWrite(t, func(op *kv.Op) {
		s := schemas.For(op)
		v, err := h.validate(ctx, s, op)
		if v != nil && v.Warn {
			warning = cmp.Or(warning, v)
		} else if v != nil {
			err = kv.Errorf(kv.InvalidArgument, "%w: %v; nothing was written", kv.ErrSchemaViolation, v)
		}
		if err != nil {
			c.Invalid, c.causes = append(c.Invalid, position), append(c.causes, err)
		}
		position++
	})
	if warning != nil {
		h.warn(ctx, warning)
	}
	return c
}

// Explain returns the error for the caller of a transaction that was proposed with c.
func (h *Host) Explain(c *Check, err error) error {
	if i, ok := errors.AsType[machine.InvalidWrite](err); ok {
		h.Rejections.Add(1)
		return c.causes[i]
	}
	return err
}

func (h *Host) authorize(ctx context.Context, t *kv.Txn) error {
	view := h.Machine.ViewAs(h.Caller(ctx))
	defer view.Close()
	return view.AuthorizeTxn(t)
}

// validate checks op against s, which can be nil. It returns an error if it cannot check an enforced schema.
func (h *Host) validate(ctx context.Context, s *machine.Schema, op *kv.Op) (*kv.Violation, error) {
	if s == nil || ctx.Err() != nil {
		return nil, ctx.Err()
	}
	var check func(*kv.Op) *kv.Violation
	var err error = errNoValidator
	if h.Compile != nil {
		check, err = s.Compiled(h.Compile)
	}
	switch {
	case err == nil:
		return check(op), nil
	case s.Warn:
		return nil, nil
	}
	return nil, kv.Errorf(kv.FailedPrecondition, "cannot check the schema of %q, so nothing was written: %v", s.Prefix, err)
}

// warn counts a tolerated violation, and logs at most one per second.
func (h *Host) warn(ctx context.Context, v *kv.Violation) {
	h.Warnings.Add(1)
	if now := time.Now().Unix(); h.loggedAt.Swap(now) != now {
		h.Log.Warn("a write violates a schema that only warns", "violation", v.String(), "user", cmp.Or(h.Caller(ctx), new(kv.Caller)).User)
	}
}

func (h *Host) CheckWrites(ctx context.Context, ops []kv.Op) (all []kv.Violation, _ error) {
	for i := range ops {
		if ops[i].Kind != kv.OpPut && ops[i].Kind != kv.OpDelete {
			return nil, kv.Errorf(kv.InvalidArgument, "only puts and deletions can be checked")
		} else if len(ops[i].Key) == 0 {
			return nil, kv.ErrEmptyKey
		}
	}
	if err := cmp.Or(h.Barrier(ctx, kv.Strong), h.authorize(ctx, &kv.Txn{Success: ops})); err != nil {
		return nil, err
	}
	for i := range ops {
		v, err := h.validate(ctx, h.Machine.Schemas().For(&ops[i]), &ops[i])
		if err != nil {
			return nil, err
		} else if v != nil {
			all = append(all, *v)
		}
	}
	return all, nil
}
