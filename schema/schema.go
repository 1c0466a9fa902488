// Package schema checks keys against JSON Schemas. A program that embeds a member needs it to write
// keys that have an enforced schema:
//
//	db, err := concord.Open(ctx, "data", concord.Schemas(schema.Compile))
package schema

import (
	"github.com/concord-kv/concord/internal/config/keyschema"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// Compile is a [kv.SchemaCompiler]. It never reads files or the network.
func Compile(s kv.Schema) (check func(*kv.Op) *kv.Violation, err error) {
	compiled, err := keyschema.CompileMode([]byte(s.Document), s.Strict)
	if err != nil {
		return nil, err
	}
	return func(op *kv.Op) *kv.Violation {
		if op.Kind == kv.OpTxn {
			return checkAll(compiled, s.Prefix, op.Txn.Success)
		}
		if op.Kind == kv.OpPut && !keyclass.PutsSetting(op) {
			return nil
		}
		var v *keyschema.Violation
		optional := ""
		if name := string(op.Key[len(s.Prefix):]); op.Kind == kv.OpPut {
			v = compiled.CheckPut(name, op.Value)
		} else {
			v = compiled.CheckDelete(name)
			if v != nil {
				if m := compiled.OptionalMap(name); m != "" {
					optional = s.Prefix + m + "/"
				}
			}
		}
		if v == nil {
			return nil
		}
		return &kv.Violation{Key: string(op.Key), Rule: v.Rule, Expected: v.Expected, Warn: s.Warn, OptionalMap: optional}
	}, nil
}

// checkAll checks all configuration keys of a prefix together against the schema, and returns the
// first violation.
func checkAll(compiled *keyschema.Schema, prefix string, puts []kv.Op) *kv.Violation {
	d := keyschema.Document{Keys: map[string]keyschema.Key{}}
	for i := range puts {
		if keyclass.PutsSetting(&puts[i]) {
			name := string(puts[i].Key[len(prefix):])
			d.Keys[name] = keyschema.Key{Name: name, Value: puts[i].Value}
		}
	}
	if len(d.Keys) == 0 { // a prefix without settings is valid, even if it contains a lock
		return nil
	}
	if all := compiled.CheckAll(d); len(all) > 0 {
		return &kv.Violation{Key: prefix + all[0].Name, Rule: all[0].Rule, Expected: all[0].Expected}
	}
	return nil
}
