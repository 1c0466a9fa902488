// Package rules manages the quotas and schemas of a cluster, and checks writes against the schemas.
package rules

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// Host manages the quotas and schemas of key prefixes for one member. It implements [kv.QuotaAdmin]
// and [kv.SchemaAdmin].
type Host struct {
	Machine *machine.Machine
	Path    *writepath.Path
	Log     *slog.Logger
	// Compile is nil in a program without a validator.
	Compile   kv.SchemaCompiler
	Caller    func(context.Context) *kv.Caller
	Authorize func(context.Context, kv.Right) error
	Txn       func(context.Context, kv.Txn) (kv.TxnResult, error)

	// Rejections and Warnings count the transactions that have violated a schema.
	Rejections, Warnings atomic.Uint64
	loggedAt             atomic.Int64 // the second of the last warning
}

// hidden returns a function that reports whether the quota or schema of a prefix must be hidden
// from the caller.
func (h *Host) hidden(ctx context.Context) (func(prefix string) bool, error) {
	if err := h.Path.Barrier(ctx, kv.Strong); err != nil {
		return nil, err
	}
	subject := h.Machine.Subject(h.Caller(ctx))
	return subject.HiddenPrefixes()
}

// admit checks that the caller may change the quota or the schema of a key prefix. The argument
// "rule" says which of the two, for error messages.
func (h *Host) admit(ctx context.Context, rule, prefix string) error {
	if len(prefix) > kv.MaxRulePrefix {
		return kv.Errorf(kv.InvalidArgument, "the prefix of %s can have at most %d bytes", rule, kv.MaxRulePrefix)
	}
	if err := h.Path.Barrier(ctx, kv.Strong); err != nil {
		return err
	}
	return h.Authorize(ctx, kv.ManageCluster)
}

func (h *Host) Quotas(ctx context.Context) ([]kv.Quota, error) {
	hidden, err := h.hidden(ctx)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(h.Machine.Quotas(), func(q kv.Quota) bool { return hidden(q.Prefix) }), nil
}

func (h *Host) SetQuota(ctx context.Context, c kv.QuotaChange) (kv.Quota, error) {
	if c.MaxBytes == nil && c.MaxKeys == nil {
		return kv.Quota{}, machine.ErrNoQuotaLimit
	}
	return h.changeQuota(ctx, &c)
}

func (h *Host) RemoveQuota(ctx context.Context, prefix string) error {
	_, err := h.changeQuota(ctx, &kv.QuotaChange{Prefix: prefix})
	return err
}

func (h *Host) changeQuota(ctx context.Context, c *kv.QuotaChange) (kv.Quota, error) {
	if err := h.admit(ctx, "a quota", c.Prefix); err != nil {
		return kv.Quota{}, err
	}
	if err := h.authorizeCount(ctx, c); err != nil {
		return kv.Quota{}, err
	}
	result, err := h.Path.Propose(ctx, writepath.Options{}, func(dst []byte) []byte { return machine.EncodeQuota(dst, c) })
	if err != nil {
		return kv.Quota{}, err
	}
	return *result.(*kv.Quota), nil
}

// authorizeCount checks that the creator of a quota may read the quota's key prefix. Public metrics
// can show each quota's usage, so quotas for "a", "ab", and so on would reveal a key name letter by
// letter.
func (h *Host) authorizeCount(ctx context.Context, c *kv.QuotaChange) error {
	removes := c.MaxBytes == nil && c.MaxKeys == nil
	if removes || strings.HasSuffix(c.Prefix, "/") {
		return nil
	}
	exists := slices.ContainsFunc(h.Machine.Quotas(), func(q kv.Quota) bool { return q.Prefix == c.Prefix })
	if exists {
		return nil
	}
	view := h.Machine.ViewAs(h.Caller(ctx))
	defer view.Close()
	if err := authorizePrefix(view, c.Prefix); err != nil {
		return fmt.Errorf("%w: a new quota needs the permission to read the prefix %q, because it does not end with /", err, c.Prefix)
	}
	return nil
}

func (h *Host) Schemas(ctx context.Context) (all []kv.Schema, _ error) {
	hidden, err := h.hidden(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range h.Machine.Schemas().All() {
		if !hidden(s.Prefix) {
			all = append(all, kv.Schema{Prefix: s.Prefix, Warn: s.Warn, Strict: s.Strict})
		}
	}
	return all, nil
}

func (h *Host) Schema(ctx context.Context, prefix string) (kv.Schema, error) {
	if hidden, err := h.hidden(ctx); err != nil || hidden(prefix) {
		return kv.Schema{}, cmp.Or[error](err, kv.ErrPermissionDenied)
	}
	for _, s := range h.Machine.Schemas().All() {
		if s.Prefix == prefix {
			return s.Schema, nil
		}
	}
	return kv.Schema{}, kv.ErrSchemaNotFound
}

func (h *Host) SetSchema(ctx context.Context, s kv.Schema) error {
	if err := cmp.Or(h.admitSchema(ctx, s.Prefix), h.Machine.Schemas().Admit(&s)); err != nil {
		return err
	}
	// Carry the Strict flag over from the old schema. A caller that only replaces the document
	// would otherwise clear it by accident.
	if old := h.Machine.Schemas().Get(s.Prefix); old != nil && old.Strict && !s.Warn {
		s.Strict = true
	}
	if s.Strict && s.Warn {
		return kv.Errorf(kv.InvalidArgument, "a schema cannot be strict and only warn")
	}
	if err := h.compiles(s); err != nil {
		return err
	}
	return h.changeSchema(ctx, &s)
}

func (h *Host) RemoveSchema(ctx context.Context, prefix string) error {
	if err := h.admitSchema(ctx, prefix); err != nil {
		return err
	} else if h.Machine.Schemas().Get(prefix) == nil {
		return kv.ErrSchemaNotFound
	}
	return h.changeSchema(ctx, &kv.Schema{Prefix: prefix})
}

func (h *Host) admitSchema(ctx context.Context, prefix string) error {
	err := h.admit(ctx, "a schema", prefix)
	if errors.Is(err, kv.ErrPermissionDenied) {
		return machine.CheckSchemaOwner(new(h.Machine.Subject(h.Caller(ctx))), prefix)
	}
	return err
}

func (h *Host) changeSchema(ctx context.Context, s *kv.Schema) error {
	steps := []*kv.Schema{s}
	old := h.Machine.Schemas().Get(s.Prefix)
	if old != nil {
		// Store the old schema as a key before storing the new one, so that an undo can restore it.
		// Schemas set before feature level 4 were not stored as keys.
		steps = []*kv.Schema{&old.Schema, s}
	}
	for _, step := range steps {
		op := schemakey.Op(step)
		stored, _ := h.Machine.Get(op.Key)
		isOldSchema := old != nil && *step == old.Schema
		if isOldSchema && bytes.Equal(stored.Value, op.Value) {
			continue
		}
		if _, err := h.Txn(ctx, kv.Txn{Success: []kv.Op{op}}); err != nil {
			return err
		}
	}
	return nil
}
