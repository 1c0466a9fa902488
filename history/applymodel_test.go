package history_test

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/configfile/apply"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
)

var modelSeeds = flag.Uint64("apply-seeds", 20, "number of random sequences in TestApplyModel")

var (
	modelNames = []string{"one", "two"}
	modelKeys  = []string{"a", "b", "c"}
)

// applyModel changes the keys below p/ with two configurations and by hand.
type applyModel struct {
	*fixture
	store  history.Store
	random *rand.Rand
	// files contains the keys in the last applied file of each configuration.
	files  map[string][]string
	byHand kv.Revision // the last change by hand
	steps  []string
}

// A prune never deletes a key of another configuration, and each kind of undo reverts the values,
// the schema, and the effect on later prunes.
func TestApplyModel(t *testing.T) {
	for seed := range *modelSeeds {
		synctest.Test(t, func(t *testing.T) {
			node := concordtest.Start(t, 1, concord.EnableHistory(), concord.Schemas(schema.Compile)).Node(0)
			m := &applyModel{
				fixture: &fixture{TB: t, ctx: t.Context(), node: node}, store: history.Join(node, node.History()),
				random: rand.New(rand.NewPCG(seed, 0)), files: map[string][]string{},
			}
			defer func() {
				if t.Failed() {
					t.Logf("seed %d:\n%s", seed, strings.Join(m.steps, "\n"))
				}
			}()
			for range 40 {
				actions := []func(){m.change, m.change, m.change, m.undoMistake, m.undoMistakes, m.undoEdit}
				actions[m.random.IntN(len(actions))]()
				m.observe()
			}
		})
	}
}

func (m *applyModel) note(format string, args ...any) {
	m.steps = append(m.steps, fmt.Sprintf("after %d: ", m.keys().Revision)+fmt.Sprintf(format, args...))
}

func (m *applyModel) keys() kv.RangeResult {
	res, err := m.store.Range(m.ctx, pager.Prefix("p/"))
	m.check(err)
	return res
}

func (m *applyModel) schema() *kv.Schema {
	res, err := kv.GetKeys(m.ctx, m.store, 0, schemakey.Prefix+"p/")
	m.check(err)
	if res.KVs[0] == nil {
		return nil
	}
	s, err := schemakey.Parse(&kv.Op{Kind: kv.OpPut, Key: res.KVs[0].Key, Value: res.KVs[0].Value})
	m.check(err)
	return &s
}

// observe describes the values, the schema, and the keys that each configuration could prune.
func (m *applyModel) observe() string {
	state := fmt.Sprint(text(m.keys().KVs), m.schema())
	for i, name := range modelNames {
		p, err := apply.New(m.ctx, m.store, apply.Request{Prefix: "p/", Name: name, Prune: true})
		m.check(err)
		for _, c := range p.Changes {
			if slices.Contains(m.files[modelNames[1-i]], c.Key) {
				m.Fatalf("%s would prune %s, which the other configuration contains", name, c.Key)
			}
			state += fmt.Sprintf("; %s prunes %s", name, c.Key)
		}
		state += fmt.Sprintf("; %s retains %v and releases %v", name, p.Retained, p.Released)
	}
	return state
}

func (m *applyModel) change() {
	if m.random.IntN(3) > 0 {
		m.applyFile()
		return
	}
	op := kv.Op{Kind: kv.OpDelete, Key: []byte("p/" + modelKeys[m.random.IntN(len(modelKeys))])}
	if m.random.IntN(3) > 0 {
		op.Kind, op.Value = kv.OpPut, fmt.Append(nil, m.random.IntN(2))
	}
	m.note("by hand %s=%s", op.Key, op.Value)
	before := text(m.keys().KVs)
	res, err := m.store.Txn(m.ctx, kv.Txn{Success: []kv.Op{op}})
	m.check(err)
	if text(m.keys().KVs) != before {
		m.byHand = res.Revision
	}
}

// applyFile applies a random file. The revision is 0 if nothing was written.
func (m *applyModel) applyFile() (*apply.Plan, kv.Revision) {
	r := apply.Request{Prefix: "p/", Name: modelNames[m.random.IntN(2)], Prune: m.random.IntN(4) > 0, Adopt: m.random.IntN(4) == 0}
	m.files[r.Name] = nil
	file := ""
	for _, key := range modelKeys {
		if m.random.IntN(2) == 0 {
			value := fmt.Sprint(m.random.IntN(2))
			r.Entries = append(r.Entries, configfile.Entry{Key: key, Value: []byte(value)})
			m.files[r.Name] = append(m.files[r.Name], "p/"+key)
			file += " " + key + "=" + value
		}
	}
	m.note("%s applies%s, prune %t, adopt %t", r.Name, file, r.Prune, r.Adopt)
	p, err := apply.New(m.ctx, m.store, r)
	m.check(err)
	if p.Empty() {
		return p, 0
	}
	if m.random.IntN(4) == 0 {
		next := &kv.Schema{Prefix: "p/", Strict: true, Document: fmt.Sprintf(`{"maxProperties":%d}`, 10+len(m.steps))}
		m.check(p.SetSchema(m.ctx, m.store, m.schema(), next))
	}
	rev, err := p.Commit(m.ctx, m.store)
	m.check(err)
	return p, rev
}

func (m *applyModel) revert(r history.UndoRequest) ([]kv.Revision, error) {
	m.note("undo %v, or to %d", r.Revisions, r.To)
	p, err := history.PlanUndo(m.ctx, m.store, r)
	m.check(err)
	res, err := p.Commit(m.ctx)
	m.equal(res.Warning, "")
	return res.Revisions, err
}

// mark returns a function that checks that an undo has returned to the current state.
func (m *applyModel) mark() func(error) {
	state, files := m.observe(), maps.Clone(m.files)
	return func(err error) {
		m.check(err)
		m.files = files
		m.equal(m.observe(), state)
	}
}

// undoMistake reverts one apply. It can then revert the undo.
func (m *applyModel) undoMistake() {
	expectOld := m.mark()
	p, rev := m.applyFile()
	if rev == 0 {
		return
	}
	if m.random.IntN(3) == 0 {
		m.note("undo-if")
		_, err := p.Revert(m.ctx, m.store, rev)
		expectOld(err)
		return
	}
	expectNew := m.mark()
	written, err := m.revert(revisions(rev))
	expectOld(err)
	if m.random.IntN(2) == 0 {
		_, err = m.revert(revisions(written...))
		expectNew(err)
	}
}

// undoMistakes restores the prefix after several applies.
func (m *applyModel) undoMistakes() {
	expectOld, target := m.mark(), m.keys().Revision
	for range 1 + m.random.IntN(3) {
		m.applyFile()
	}
	_, err := m.revert(prefixTo("p/", target))
	expectOld(err)
}

// undoEdit reverts a change by hand, which does not change the files that were applied since.
func (m *applyModel) undoEdit() {
	if m.byHand == 0 {
		return
	}
	r := revisions(m.byHand)
	r.Force = m.random.IntN(2) == 0
	if _, err := m.revert(r); !errors.Is(err, history.ErrConflict) {
		m.check(err)
	}
}
