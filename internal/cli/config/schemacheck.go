package config

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/configfile/apply"
	"github.com/concord-kv/concord/internal/config/keyschema"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/kv"
)

// compiledSchema is a schema together with its parsed rules, ready to validate a whole
// configuration.
type compiledSchema struct {
	kv.Schema
	rules *keyschema.Schema
}

func compileSchema(s kv.Schema) (*compiledSchema, error) {
	rules, err := keyschema.CompileMode([]byte(s.Document), s.Strict)
	return &compiledSchema{s, rules}, err
}

// readKeys returns the configuration keys below the schema's prefix. The map is indexed by the key
// without that prefix.
func (s *compiledSchema) readKeys(ctx context.Context, store kv.KV) (map[string]keyschema.Key, error) {
	values := map[string]keyschema.Key{}
	for page, err := range pager.Pages(ctx, store, pager.Prefix(s.Prefix)) {
		if err != nil {
			return nil, err
		}
		for _, k := range page.KVs {
			if !keyclass.IsSetting(s.Prefix, &k) {
				continue
			}
			name := string(k.Key[len(s.Prefix):])
			values[name] = keyschema.Key{Name: name, Value: k.Value, Expires: k.Lease != 0 || k.Expires != 0}
		}
	}
	return values, nil
}

func (s *compiledSchema) public(v *keyschema.Violation) kv.Violation {
	return kv.Violation{Key: s.Prefix + v.Name, Rule: v.Rule, Expected: v.Expected, Warn: s.Warn}
}

func (s *compiledSchema) violations(d keyschema.Document) (all []kv.Violation) {
	if s.Strict {
		puts := make([]kv.Op, len(d.Keys))
		for i, name := range slices.Sorted(maps.Keys(d.Keys)) {
			puts[i] = (kv.Op{Key: []byte(s.Prefix + name), Value: d.Keys[name].Value})
			if d.Keys[name].Expires {
				puts[i].TTL = 1
			}
		}
		if v := schemakey.CheckLimits(s.Prefix, puts); v != nil {
			v.Warn = s.Warn
			all = append(all, *v)
		}
	}
	for _, v := range s.rules.CheckAll(d) {
		all = append(all, s.public(&v))
	}
	return all
}

// planCheck checks whether the keys would match their schemas after 'concord apply' has written its
// planned changes.
type planCheck struct {
	notes  io.Writer
	client *client.Client
	prefix string
	plan   *apply.Plan
	prune  bool
	file   *configfile.File
	own    map[string]bool // the keys in the files, and those that the plan deletes
}

// checkSchemas validates the planned changes p against the schemas, and prints the violations. It
// returns an error if a violation forbids the changes. It also adds conditions to p, so that the
// commit fails if a validated key changes in the meantime.
func checkSchemas(ctx context.Context, notes io.Writer, c *client.Client, o *applyOptions, file *configfile.File, p *apply.Plan) error {
	schemas, err := c.Schemas(ctx)
	if errors.Is(err, client.ErrOnlyHTTP2) {
		fmt.Fprintln(notes, "note: this address accepts only gRPC, so schemas are checked only for each key")
		return nil
	} else if err != nil && kv.CodeOf(err) != kv.Unsupported { // etcd has no schemas
		return fmt.Errorf("read the schemas: %w", err)
	}
	if o.schema != nil {
		schemas = append(slices.DeleteFunc(schemas, func(s kv.Schema) bool { return s.Prefix == o.prefix }), *o.schema)
	}
	check := planCheck{notes, c, o.prefix, p, o.prune, file, map[string]bool{}}
	keys := make([]string, 0, len(file.Entries)+len(p.Changes))
	for _, e := range file.Entries {
		keys = append(keys, o.prefix+e.Key)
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
			found, err := check.violations(ctx, s)
			if err != nil {
				return fmt.Errorf("check the schema of %q: %w", s.Prefix, err)
			}
			all = append(all, found...)
		}
	}
	return reportViolations(notes, all)
}

// reportViolations prints violations, and returns an error if one of them prevents a write.
func reportViolations(notes io.Writer, all []kv.Violation) error {
	cmdutil.PrintViolations(notes, all)
	if slices.ContainsFunc(all, func(v kv.Violation) bool { return !v.Warn }) {
		return fmt.Errorf("%w; nothing was written", kv.ErrSchemaViolation)
	}
	return nil
}

// rehearse asks a member for a dry run of the writes, because only a member knows the caller's
// permissions. It returns the schema violations that would block the writes. Any other reason for a
// refusal is returned as an error.
func rehearse(ctx context.Context, notes io.Writer, c *client.Client, writes []kv.Op) ([]kv.Violation, error) {
	violations, err := c.CheckWrites(ctx, writes)
	cannotCheck := apply.IsTooLarge(err) || cannotAsk(err) // CheckWrites has a lower size limit than a transaction
	switch {
	case cannotCheck:
		fmt.Fprintf(notes, "note: no member has checked the change: %v\n", err)
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("the change would fail: %w", err)
	}
	return slices.DeleteFunc(violations, func(v kv.Violation) bool { return v.Warn || kv.AuthorOf(ctx).OverrideSchema }), nil
}

// cannotAsk reports whether err means that an HTTP API call is not available. Either the server
// is etcd, or its address accepts only HTTP/2.
func cannotAsk(err error) bool {
	return errors.Is(err, client.ErrOnlyHTTP2) || kv.CodeOf(err) == kv.Unsupported
}

// violations predicts how the keys would violate the given schema after 'concord apply'.
func (c *planCheck) violations(ctx context.Context, stored kv.Schema) (_ []kv.Violation, err error) {
	prefix := stored.Prefix
	if stored.Document == "" {
		if stored, err = c.client.Schema(ctx, prefix); err != nil {
			return nil, err
		}
	}
	stored.Warn = stored.Warn || kv.AuthorOf(ctx).OverrideSchema
	s, err := compileSchema(stored)
	if err != nil {
		return nil, err
	}
	values, err := s.readKeys(ctx, c.client)
	if kv.CodeOf(err) == kv.PermissionDenied {
		fmt.Fprintf(c.notes, "note: without permission to read all of %q, rules that relate several keys are not checked\n", prefix)
		return c.singleViolations(s), nil
	} else if err != nil {
		return nil, err
	}
	// Collect the schema violations to tolerate: those that already exist in keys that this command
	// does not touch.
	tolerated := map[kv.Violation]bool{}
	for _, v := range s.violations(keyschema.Document{Keys: values}) {
		_, exists := values[v.Key[len(prefix):]]
		// If Schema.Strict is set, even an existing violation is not tolerated, because the cluster
		// then validates all keys under the prefix on each write.
		tolerated[v] = !s.Strict && !c.own[v.Key] && (exists || !strings.HasPrefix(v.Key+"/", c.prefix))
	}
	replacesAll := (c.prune || len(values) == 0) && strings.HasPrefix(prefix, c.prefix)
	if rejected := c.deleteKeys(s, values); len(rejected) > 0 && !s.Warn && !s.Strict {
		c.plan.DeleteAsRanges(prefix)
	}
	d := c.document(prefix)
	maps.Copy(values, d.Keys)
	showsMaps := !slices.ContainsFunc(c.file.Entries, func(e configfile.Entry) bool { return e.Path == nil })
	d.Keys, d.Complete = values, showsMaps && replacesAll && len(values) == len(d.Keys)
	if !s.Warn && !s.Strict {
		c.plan.DependOn(prefix, maps.Keys(values), len(s.rules.Relations()) > 0)
	}
	all := s.violations(d)
	for i, v := range all {
		all[i].Warn = v.Warn || tolerated[v]
	}
	return all, nil
}

// document returns the keys from the input files that start with prefix, in the form that a schema
// validates.
func (c *planCheck) document(prefix string) keyschema.Document {
	d := keyschema.Document{Keys: map[string]keyschema.Key{}}
	created := map[string]bool{}
	for _, change := range c.plan.Changes {
		created[change.Key] = change.Old == nil
	}
	for _, e := range c.file.Entries {
		if name, ok := strings.CutPrefix(c.prefix+e.Key, prefix); ok {
			k := keyschema.Key{Name: name, Value: e.Value, Path: e.Path.Names()}
			if !created[c.prefix+e.Key] && len(k.Path) > strings.Count(e.Key, "/") {
				k.Path = nil // 'concord dump' nests at every slash, also in example.com/team
			}
			if e.List {
				k.Type = keyschema.List
			} else if e.Text {
				k.Type = keyschema.Text
			} else if e.Null {
				k.Type = keyschema.Null
			} else if e.Path != nil {
				k.Type = keyschema.Literal
			}
			d.Keys[name] = k
		}
	}
	for _, m := range c.file.EmptyMaps {
		path := m.Names()
		if name, ok := strings.CutPrefix(c.prefix+strings.Join(path, "/"), prefix); ok {
			d.EmptyMaps = append(d.EmptyMaps, keyschema.Key{Name: name, Path: path})
		}
	}
	return d
}

// singleViolations checks each key by itself.
func (c *planCheck) singleViolations(s *compiledSchema) []kv.Violation {
	all, keys := c.deleteKeys(s, nil), c.document(s.Prefix).Keys
	for _, name := range slices.Sorted(maps.Keys(keys)) {
		if v := s.rules.CheckKey(keys[name]); v != nil {
			all = append(all, s.public(v))
		}
	}
	return all
}

// deleteKeys removes from values the keys that the plan deletes. It returns the schema violations
// that these deletions cause.
func (c *planCheck) deleteKeys(s *compiledSchema, values map[string]keyschema.Key) (all []kv.Violation) {
	for _, change := range c.plan.Changes {
		if name, ok := strings.CutPrefix(change.Key, s.Prefix); ok && change.New == nil {
			delete(values, name)
			if v := s.rules.CheckDelete(name); v != nil {
				all = append(all, s.public(v))
			}
		}
	}
	return all
}
