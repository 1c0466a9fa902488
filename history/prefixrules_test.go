package history_test

import (
	"errors"
	"net/http"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
)

func TestLargeUndoInFullQuota(t *testing.T) {
	t.Parallel()
	f := start(t)
	_, err := f.SetQuota(f.ctx, kv.QuotaChange{Prefix: "q/", MaxKeys: new(int64(2))})
	f.check(err)
	before := f.write("q/a=1 q/b=2")
	f.write("-q/")
	f.write("q/y=3 q/z=4")
	f.compact()
	r := prefixTo("q/", before)
	r.Limits.Ops = 2
	f.equal(len(f.undo(r)), 2)
	f.expect("q/a=1 q/b=2")
}

// An undo can delete a required key only together with all keys of an optional map or the schema,
// or if a map and a value replace each other.
func TestUndoOfOptionalMap(t *testing.T) {
	t.Parallel()
	f := start(t, concord.Schemas(schema.Compile))
	f.check(f.SetSchema(f.ctx, kv.Schema{Prefix: "a/", Document: `{"required": ["db", "x.org/team"], "properties": {
		"db": {"required": ["port"]}, "tls": {"required": ["cert"], "properties": {"cert": {"required": ["file"]}}}}}`}))
	through := func(s history.Store) func(kv.Revision) error {
		return func(rev kv.Revision) error {
			p, err := history.PlanUndo(f.ctx, s, history.UndoRequest{Revisions: []kv.Revision{rev}, Limits: kv.Limits{Ops: 2}})
			f.check(err)
			_, err = p.Commit(f.ctx)
			return err
		}
	}
	for name, undo := range map[string]func(kv.Revision) error{
		"client": through(f.Client), "embedded": through(history.Join(f.node, f.node.History())),
		"HTTP": func(rev kv.Revision) error {
			return f.CallHTTP(f.ctx, http.MethodPost, "/v1/history/undo", map[string][]kv.Revision{"revisions": {rev}}, nil)
		},
	} {
		for _, c := range []struct {
			before, change string
			want           error
		}{
			{"a/z=1", "a/tls/a=1 a/tls/b=1 a/tls/cert/file=1 a/z=2", nil},
			{"a/tls/z=1", "a/tls/cert/file=1", kv.ErrSchemaViolation},
			{"a/tls/z=1", "a/tls/cert/file=1 -a/tls/z", kv.ErrSchemaViolation},
			{"a/db/port=1", "a/db=x -a/db/", nil},
			{"", "a/db/port=1 a/z=1", nil},
			{"a/z=1", "a/db/port=1", kv.ErrSchemaViolation},
			{"a/z=1", "a/x.org/team=1", kv.ErrSchemaViolation},
		} {
			f.write("-a/")
			f.write(c.before)
			if err := undo(f.write(c.change)); !errors.Is(err, c.want) {
				t.Errorf("%s: undo of %s: got %v, want %v", name, c.change, err, c.want)
			} else if err == nil {
				f.expect(c.before)
			}
		}
		f.write("a/db=x")
		res, err := f.Txn(f.ctx, kv.Txn{Success: []kv.Op{
			{Kind: kv.OpDelete, Key: []byte("a/db"), End: []byte("a/db/")}, {Kind: kv.OpPut, Key: []byte("a/db/port")},
		}})
		f.check(err)
		f.check(undo(res.Revision))
	}
}
