package rules

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

var errNoValidator = kv.Errorf(kv.FailedPrecondition,
	"this member has no validator for schemas: use another member, or open it with the option concord.Schemas(schema.Compile)")

// Check is the result of [Host.Check].
type Check struct {
	machine.Verdict
	causes    []error // the error of each write in Verdict.Invalid
	rejection error   // the cause of Verdict.Rejected
}

// Check validates the writes in all branches of t against the schemas that this member knows.
//
// Whether t is rejected is decided later, by the state machine. Only the state machine knows which
// branch runs, whether the schemas have changed, and whether t repeats an earlier request.
func (h *Host) Check(ctx context.Context, t *kv.Txn) (c Check) {
	schemas := h.Machine.Schemas()
	concerned := false
	machine.EachWrite(t, func(op *kv.Op) { concerned = concerned || schemas.Concern(op) })
	if !concerned {
		return c
	}
	author := kv.AuthorOf(ctx)
	override := author != nil && author.OverrideSchema
	effect, violation, rejection := h.judge(ctx, t, override)
	if effect == nil { // the state machine finds the same error
		return c
	}
	if violation != nil {
		rejection = violationError(violation)
	}
	schemas = effect.Schemas
	c.rejection = rejection
	c.Verdict = machine.Verdict{Schemas: schemas.Revision, Override: override, Basis: effect.Basis, Rejected: rejection != nil}
	if override {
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
			err = violationError(v)
		}
		if err != nil {
			c.Invalid = append(c.Invalid, position)
			c.causes = append(c.causes, err)
		}
		position++
	})
	if warning != nil {
		h.warn(ctx, warning)
	}
	return c
}

// Explain adds the details to a schema violation. The state machine reports only which write is
// invalid, so Explain looks up the full error in c, the transaction's schema check. It returns
// other errors unchanged.
func (h *Host) Explain(c *Check, err error) error {
	if i, ok := errors.AsType[machine.InvalidWrite](err); ok {
		h.Rejections.Add(1)
		return append(c.causes, c.rejection)[i]
	}
	return err
}

func violationError(v *kv.Violation) error {
	return kv.Errorf(kv.InvalidArgument, "%w: %v; nothing was written", kv.ErrSchemaViolation, v)
}

// judge validates the schemas and the data that a transaction would leave behind. The returned
// Effect is nil if the transaction fails before the validation, for example for lack of permission.
func (h *Host) judge(ctx context.Context, t *kv.Txn, override bool) (*machine.Effect, *kv.Violation, error) {
	view := h.Machine.ViewAs(h.Caller(ctx))
	defer view.Close()
	if err := view.AuthorizeTxn(t); err != nil { // a caller without permission causes no work
		return nil, nil, err
	}
	e, err := view.Effect(t)
	if err != nil {
		return nil, nil, err
	}
	for _, s := range e.Changes {
		if err := authorizeStrict(view, s); err != nil {
			return &e, nil, err
		}
		if err := h.compiles(s); err != nil {
			return &e, nil, err
		}
	}
	// Skip the validation of the data if the client has set [kv.Author.OverrideSchema]. New schemas
	// must be valid even then, so they are checked above.
	if override {
		return &e, nil, nil
	}
	for _, s := range e.Strict {
		keys := view.After(&e, s.Prefix)
		v, err := h.validateAll(ctx, s, keys)
		if v != nil && !e.SetsValue(v.Key) && !mayRead(view, keys, v.Key) {
			v = &kv.Violation{Key: s.Prefix, Rule: "strict", Expected: "a valid prefix, but keys that you may not read violate the schema"}
		}
		if v != nil || err != nil {
			return &e, v, err
		}
	}
	return &e, nil, nil
}

// authorizeStrict checks that a caller who sets [kv.Schema.Strict] may read all keys under the
// schema's prefix. That option validates the stored values, so the caller could guess them by
// trying many schemas.
func authorizeStrict(view machine.View, s kv.Schema) error {
	if !s.Strict {
		return nil
	}
	// Require read permission for the prefix, even if this request skips schema validation. The
	// caller could still learn about the stored values by observing which later writes the schema
	// rejects.
	if err := authorizePrefix(view, s.Prefix); err != nil {
		return fmt.Errorf("%w: a strict schema needs the permission to read the prefix %q", err, s.Prefix)
	}
	return nil
}

func authorizePrefix(view machine.View, prefix string) error {
	return view.AuthorizeRange([]byte(cmp.Or(prefix, "\x00")), kv.Prefix([]byte(prefix)))
}

// mayRead reports whether the caller may read the data that a schema violation names.
func mayRead(view machine.View, keys []kv.Op, name string) bool {
	// The name "db" can mean the key "db", the keys under "db/", or both. The caller must be able
	// to read whichever exists.
	isKey := slices.ContainsFunc(keys, func(op kv.Op) bool { return string(op.Key) == name })
	isMap := slices.ContainsFunc(keys, func(op kv.Op) bool { return bytes.HasPrefix(op.Key, []byte(name+"/")) })
	readsKey := view.AuthorizeRange([]byte(name), nil) == nil
	readsMap := authorizePrefix(view, name+"/") == nil
	if isKey && !readsKey {
		return false
	}
	if isMap && !readsMap {
		return false
	}
	return readsKey || readsMap
}

func (h *Host) compiles(s kv.Schema) error {
	if s.Document == "" {
		return nil
	}
	if h.Compile == nil {
		return errNoValidator
	}
	if _, err := h.Compile(s); err != nil {
		return kv.Errorf(kv.InvalidArgument, "%v", err)
	}
	return nil
}

// validateAll checks all keys under a schema's prefix together, as if one transaction wrote them;
// see [kv.Schema.Strict].
func (h *Host) validateAll(ctx context.Context, s *machine.Schema, keys []kv.Op) (*kv.Violation, error) {
	if v := schemakey.CheckLimits(s.Prefix, keys); v != nil || len(keys) == 0 {
		return v, nil
	}
	return h.validate(ctx, s, &kv.Op{Kind: kv.OpTxn, Txn: &kv.Txn{Success: keys}})
}

// validate checks the operation op against the schema s, which can be nil. If s cannot be compiled,
// validate returns an error, unless s is a schema that only warns.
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

// warn counts a violation of a schema that only warns and does not reject writes. It logs at most
// one violation per second.
func (h *Host) warn(ctx context.Context, v *kv.Violation) {
	h.Warnings.Add(1)
	now := time.Now().Unix()
	previous := h.loggedAt.Swap(now)
	if previous != now {
		h.Log.Warn(logged.SchemaViolated, "violation", v.String(), "user", trust.AuthorName(h.Caller(ctx)))
	}
}

func (h *Host) CheckWrites(ctx context.Context, ops []kv.Op) (all []kv.Violation, _ error) {
	for i := range ops {
		if ops[i].Kind != kv.OpPut && ops[i].Kind != kv.OpDelete {
			return nil, kv.Errorf(kv.InvalidArgument, "only puts and deletions can be checked")
		}
		if len(ops[i].Key) == 0 {
			return nil, kv.ErrEmptyKey
		}
	}
	if err := h.Path.Barrier(ctx, kv.Strong); err != nil {
		return nil, err
	}
	effect, whole, err := h.judge(ctx, &kv.Txn{Success: ops}, false)
	if err != nil {
		return nil, err
	}
	if whole != nil {
		all = append(all, *whole)
	}
	for i := range ops {
		v, err := h.validate(ctx, effect.Schemas.For(&ops[i]), &ops[i])
		if err != nil {
			return nil, err
		}
		if v != nil {
			all = append(all, *v)
		}
	}
	return all, nil
}
