package config

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/configfile"
	"github.com/concord-kv/concord/internal/configfile/apply"
	"github.com/concord-kv/concord/internal/keyschema"
	"github.com/concord-kv/concord/internal/pager"
	"github.com/concord-kv/concord/kv"
)

// compiledSchema checks all keys of a prefix together, which members do not.
type compiledSchema struct {
	kv.Schema
	rules *keyschema.Schema
}

func compileSchema(s kv.Schema) (*compiledSchema, error) {
	rules, err := keyschema.Compile([]byte(s.Document))
	return &compiledSchema{s, rules}, err
}

// readKeys returns the values of the prefix, by the rest of their keys.
func (s *compiledSchema) readKeys(ctx context.Context, store kv.KV) (map[string][]byte, error) {
	values := map[string][]byte{}
	for page, err := range pager.Pages(ctx, store, pager.Prefix(s.Prefix)) {
		if err != nil {
			return nil, err
		}
		for _, k := range page.KVs {
			values[string(k.Key[len(s.Prefix):])] = k.Value
		}
	}
	return values, nil
}

func (s *compiledSchema) public(v *keyschema.Violation) kv.Violation {
	return kv.Violation{Key: s.Prefix + v.Name, Rule: v.Rule, Expected: v.Expected, Warn: s.Warn}
}

func (s *compiledSchema) violations(values map[string][]byte) (all []kv.Violation) {
	for _, v := range s.rules.CheckAll(values) {
		all = append(all, s.public(&v))
	}
	return all
}

// planCheck checks the result of an apply against the schemas.
type planCheck struct {
	env     *cmdutil.Env
	client  *client.Client
	prefix  string
	plan    *apply.Plan
	entries []configfile.Entry
	own     map[string]bool // the keys in the files, and those that the plan deletes
}

// checkSchemas prints the violations that the keys would have after the plan. It returns an error if one prevents the plan.
func checkSchemas(ctx context.Context, env *cmdutil.Env, c *client.Client, prefix string, entries []configfile.Entry, p *apply.Plan) error {
	schemas, err := c.Schemas(ctx)
	if errors.Is(err, client.ErrOnlyHTTP2) {
		fmt.Fprintln(env.Err, "note: this address accepts only gRPC, so schemas are checked only for each key")
		return nil
	} else if err != nil && kv.CodeOf(err) != kv.Unsupported {
		return fmt.Errorf("read the schemas: %w", err)
	}
	check := planCheck{env, c, prefix, p, entries, map[string]bool{}}
	keys := make([]string, 0, len(entries)+len(p.Changes))
	for _, e := range entries {
		keys = append(keys, prefix+e.Key)
	}
	for _, change := range p.Changes {
		keys = append(keys, change.Key)
	}
	slices.Sort(keys)
	for _, key := range keys {
		check.own[key] = true
	}
	var all []kv.Violation
	for _, s := range schemas {
		if i, _ := slices.BinarySearch(keys, s.Prefix); i < len(keys) && strings.HasPrefix(keys[i], s.Prefix) {
			found, err := check.violations(ctx, s.Prefix)
			if err != nil {
				return fmt.Errorf("check the schema of %q: %w", s.Prefix, err)
			}
			all = append(all, found...)
		}
	}
	cmdutil.PrintViolations(env.Err, all)
	if slices.ContainsFunc(all, func(v kv.Violation) bool { return !v.Warn }) {
		return fmt.Errorf("%w; nothing was written", kv.ErrSchemaViolation)
	}
	return nil
}

// violations checks the keys of one schema. An existing violation in a key of somebody else is only a warning.
func (c *planCheck) violations(ctx context.Context, prefix string) ([]kv.Violation, error) {
	stored, err := c.client.Schema(ctx, prefix)
	if err != nil {
		return nil, err
	}
	stored.Warn = stored.Warn || kv.AuthorOf(ctx).OverrideSchema
	s, err := compileSchema(stored)
	if err != nil {
		return nil, err
	}
	values, err := s.readKeys(ctx, c.client)
	if kv.CodeOf(err) == kv.PermissionDenied {
		fmt.Fprintf(c.env.Err, "note: without permission to read all of %q, rules that relate several keys are not checked\n", prefix)
		return c.addLists(s, c.execute(s, map[string][]byte{})), nil
	} else if err != nil {
		return nil, err
	}
	tolerated := map[kv.Violation]bool{}
	for _, v := range s.violations(values) {
		_, exists := values[v.Key[len(prefix):]]
		tolerated[v] = !c.own[v.Key] && (exists || !strings.HasPrefix(v.Key+"/", c.prefix))
	}
	if rejected := c.execute(s, values); len(rejected) > 0 && !s.Warn {
		c.plan.DeleteAsRanges(prefix)
	}
	all := s.violations(values)
	for i, v := range all {
		all[i].Warn = v.Warn || tolerated[v]
	}
	return c.addLists(s, all), nil
}

// addLists adds the lists in the files whose keys are valid only as text.
func (c *planCheck) addLists(s *compiledSchema, all []kv.Violation) []kv.Violation {
	for _, e := range c.entries {
		if name, ok := strings.CutPrefix(c.prefix+e.Key, s.Prefix); ok && e.List && s.rules.CheckPut(name, e.Value) == nil {
			if v := s.rules.CheckList(name, e.Value); v != nil {
				all = append(all, s.public(v))
			}
		}
	}
	return all
}

// execute makes the planned changes in values, and returns the violations that a member would find in them.
func (c *planCheck) execute(s *compiledSchema, values map[string][]byte) (all []kv.Violation) {
	for _, change := range c.plan.Changes {
		var v *keyschema.Violation
		if name, ok := strings.CutPrefix(change.Key, s.Prefix); ok && change.New == nil {
			v = s.rules.CheckDelete(name)
			delete(values, name)
		} else if ok {
			v, values[name] = s.rules.CheckPut(name, change.New), change.New
		}
		if v != nil {
			all = append(all, s.public(v))
		}
	}
	return all
}
