package server_test

import (
	"encoding/json"
	"errors"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

const strictSchema = `{
	"properties": {
		"tls": {"type": "boolean"}, "cert": {"type": "string", "minLength": 5}, "n": {"type": ["integer", "string"], "maximum": 10},
		"db": {"type": "object", "required": ["host"], "properties": {"port": {"type": "integer"}}}
	},
	"dependentRequired": {"n": ["db"]}, "if": {"required": ["tls"], "properties": {"tls": {"const": true}}}, "then": {"required": ["cert"]}
}`

func randomWrite(r *rand.Rand) kv.Op {
	writes := strings.Fields("tls=true tls=false cert=x cert=letter n=5 n=500 n=auto db/host=h db/port=1 db/port=01 db=x")
	name, value, _ := strings.Cut(writes[r.IntN(len(writes))], "=")
	switch key := []byte("app/" + name); r.IntN(10) {
	case 0:
		return kv.Op{Kind: kv.OpDelete, Key: []byte("a"), End: key}
	case 1:
		return kv.Op{Kind: kv.OpDelete, Key: key[:5], End: kv.Prefix(key[:5])}
	case 2, 3:
		return kv.Op{Kind: kv.OpDelete, Key: key}
	default:
		return kv.Op{Kind: kv.OpPut, Key: key, Value: []byte(value)}
	}
}

// An independent validator must accept the prefix at each revision.
func TestStrictPrefixStaysValid(t *testing.T) { virtual.Run(t, testStrictPrefixStaysValid) }

func testStrictPrefixStaysValid(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil && !errors.Is(err, kv.ErrSchemaViolation) {
			t.Error(err)
		}
	}
	c, ctx := concordtest.Start(t, 3, concord.Schemas(schema.Compile)), t.Context()
	check(c.Node(0).Capabilities().Schemas.SetSchema(ctx, kv.Schema{Prefix: "app/", Document: strictSchema, Strict: true}))
	check(c.Node(0).Capabilities().Schemas.SetSchema(ctx, kv.Schema{Prefix: "app/", Document: strictSchema})) // as a client of 0.3.0
	var writers sync.WaitGroup
	for i := range 3 {
		addrs, _ := start(t, c.Node(i), c.Node(i), server.Config{})
		remote, err := client.New(client.Config{Endpoints: []string{addrs[0].String()}})
		check(err)
		writers.Go(func() {
			defer remote.Close()
			r := rand.New(rand.NewPCG(uint64(i), 0))
			for range 100 {
				op, exists := randomWrite(r), kv.Compare{Key: randomWrite(r).Key, Target: kv.CompareVersion, Relation: kv.Greater}
				_, embedded := c.Node(i).Txn(ctx, kv.Txn{Success: []kv.Op{randomWrite(r)}})
				_, grpc := remote.Txn(ctx, kv.Txn{Compare: []kv.Compare{exists}, Success: []kv.Op{randomWrite(r)}, Failure: []kv.Op{randomWrite(r)}})
				check(embedded)
				check(grpc)
				if target := "/v1/keys?key=" + url.QueryEscape(string(op.Key)); json.Valid(op.Value) {
					check(remote.CallHTTP(ctx, http.MethodPut, target, json.RawMessage(op.Value), nil))
				}
			}
		})
	}
	writers.Wait()
	var independent jsonschema.Schema
	check(json.Unmarshal([]byte(strictSchema), &independent))
	validator, err := independent.Resolve(nil)
	check(err)
	last, err := c.Node(0).Put(ctx, "end", "")
	check(err)
	if last.Revision < 100 {
		t.Errorf("only %d writes have succeeded", last.Revision)
	}
	for revision := range last.Revision {
		res, err := c.Node(0).Range(ctx, kv.Range{Key: []byte("app/"), End: []byte("app0"), Revision: revision + 1})
		document, db := map[string]any{}, map[string]any{}
		for _, k := range res.KVs {
			var value any = string(k.Value)
			_ = json.Unmarshal(k.Value, &value) // other values are strings
			if name, nested := strings.CutPrefix(string(k.Key[len("app/"):]), "db/"); nested {
				db[name], document["db"] = value, db
			} else {
				document[name] = value
			}
		}
		check(errors.Join(err, validator.Validate(document)))
	}
}
