package member

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	undo "github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// noCopies is a disk on which a member cannot copy records from other members.
type noCopies struct{ vfs.FS }

func (d noCopies) OpenFile(name string, flag int) (vfs.File, error) {
	if filepath.Base(name) == "copy.tmp" {
		return nil, os.ErrPermission
	}
	return d.FS.OpenFile(name, flag)
}

// unequalJournals starts two members. The second one keeps its gaps.
func unequalJournals(t *testing.T) *testCluster {
	c := newTestCluster(t, 2, withHistory(), func(c *Config) {
		if c.Name == "n2" {
			c.Hooks.Files = noCopies{vfs.OS()}
		}
	})
	c.openAll()
	return c
}

// loseSegment deletes one file of the journal of the second member.
func loseSegment(t *testing.T, c *testCluster, pattern string, pick func(n int) int) {
	historyOf(t.Context(), t, c.nodes[1], kv.HistoryQuery{})
	if files := succeeds[[]string](t)(filepath.Glob(filepath.Join(c.dirs[1], "history", pattern))); len(files) > 0 {
		succeeds[any](t)(nil, os.Remove(files[pick(len(files))]))
	}
}

func TestResultsDescribeTheCluster(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		ctx, c, key := t.Context(), unequalJournals(t), []byte("pw")
		n, h := c.nodes[1], c.nodes[1].History()
		first := succeeds[kv.PutResult](t)(n.Put(ctx, "pw", "secret")).Revision
		at := historyOf(ctx, t, n, kv.HistoryQuery{}).Records[0].Time
		poll.Until(t, "a later change", func() bool {
			succeeds[kv.PutResult](t)(n.Put(ctx, "pw", "new"))
			return historyOf(ctx, t, n, kv.HistoryQuery{}).Records[0].Time.After(at)
		})
		succeeds[kv.Header](t)(n.Compact(ctx, n.Status().Revision))
		loseSegment(t, c, "main-*", func(int) int { return 0 })
		s := undo.Join(n, h)
		for name, result := range map[string]func() (any, error){
			"records": func() (any, error) { return h.Records(ctx, kv.HistoryQuery{Key: key}) },
			"audit":   func() (any, error) { return h.Records(ctx, kv.HistoryQuery{Audit: true}) },
			"state":   func() (any, error) { return h.RangeAt(ctx, kv.PastRange{Key: key, Revision: first}) },
			"time":    func() (any, error) { return h.RevisionAtTime(ctx, at) },
			"diff":    func() (any, error) { return undo.Diff(ctx, s, undo.DiffRequest{Key: key, From: first}) },
			"blame":   func() (any, error) { return undo.Blame(ctx, s, undo.BlameRequest{Key: key}) },
			"undo":    func() (any, error) { return undo.PlanUndo(ctx, s, undo.UndoRequest{Revisions: []kv.Revision{first}}) },
			"follow":  func() (any, error) { return undo.NewFollower(h, kv.HistoryQuery{}, undo.Position{}).Next(ctx) },
		} {
			poll.Until(t, name+" names the member with the records", func() bool { return strings.Contains(fmt.Sprint(result()), "member n1") })
		}
		succeeds[kv.PurgeResult](t)(h.Purge(ctx, key, nil))
		poll.Until(t, "a purge finds no unknown key", func() bool {
			_, err := h.Purge(ctx, []byte("typo"), nil)
			return errors.Is(err, kv.ErrKeyNotFound)
		})
	})
}

// modelValue is a value, or "" for a missing key, with the revision of the edit that has chosen it.
// An undo restores both.
type modelValue struct {
	text string
	edit kv.Revision
}

type modelRevision struct {
	author  string
	reverts kv.Revision
	keys    []string
	routine bool
	state   map[string]modelValue
}

// historyModel contains all revisions. The index is the revision.
type historyModel struct {
	*testing.T
	log []modelRevision
}

func (m *historyModel) latest() kv.Revision { return kv.Revision(len(m.log) - 1) }

func (m *historyModel) add(r modelRevision, values map[string]modelValue) {
	r.keys, r.state = slices.Sorted(maps.Keys(values)), maps.Clone(m.log[m.latest()].state)
	maps.Copy(r.state, values)
	m.log = append(m.log, r)
}

func (m *historyModel) edit(n *Node, author string, values map[string]string) {
	var t kv.Txn
	changed, routine := map[string]modelValue{}, false
	for key, text := range values {
		op, same := kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: []byte(text)}, m.log[m.latest()].state[key].text == text
		switch {
		case key == "heartbeat":
			op.TTL, routine = time.Hour, same
		case same:
			continue
		case text == "":
			op = kv.Op{Kind: kv.OpDelete, Key: op.Key}
		}
		t.Success, changed[key] = append(t.Success, op), modelValue{text, m.latest() + 1}
	}
	if len(changed) > 0 {
		succeeds[kv.TxnResult](m.T)(n.Txn(kv.WithAuthor(m.Context(), kv.Author{Name: author}), t))
		m.add(modelRevision{author: author, routine: routine}, changed)
	}
}

// revert returns the writes of an undo, and whether it would overwrite another edit.
func (m *historyModel) revert(rev kv.Revision) (writes map[string]modelValue, conflict bool) {
	writes = map[string]modelValue{}
	for _, key := range m.log[rev].keys {
		if now, old := m.log[m.latest()].state[key], m.log[rev-1].state[key]; now.text != old.text {
			writes[key], conflict = old, conflict || now != m.log[rev].state[key]
		}
	}
	return writes, conflict
}

// lastChange returns the newest revision of an author that is neither an undo of an own change nor
// reverted by one.
func (m *historyModel) lastChange(author string) (rev kv.Revision, isNewest bool) {
	reverted := map[kv.Revision]bool{}
	for rev = m.latest(); rev > 1; rev-- {
		if r := m.log[rev]; r.author == author && !reverted[rev] {
			if m.log[r.reverts].author != author {
				break
			}
			reverted[r.reverts] = true
		}
	}
	return rev, len(reverted) == 0
}

// undo reverts rev, or the last change for 0. A member with a complete journal may refuse only for
// a reason.
func (m *historyModel) undo(n *Node, complete bool, author string, rev kv.Revision) {
	ctx, request, clear := kv.WithAuthor(m.Context(), kv.Author{Name: author}), undo.UndoRequest{Revisions: []kv.Revision{rev}}, true
	if rev == 0 {
		request.Revisions = nil
		rev, clear = m.lastChange(author)
	}
	writes, conflict := m.revert(rev)
	plan, err := undo.PlanUndo(ctx, undo.Join(n, n.History()), request)
	if err == nil {
		_, err = plan.Commit(ctx)
	}
	switch {
	case err != nil && complete && clear && !conflict && rev > 1 && m.log[rev].reverts == 0:
		m.Fatalf("undo of revision %d at %d: %v", rev, m.latest(), err)
	case err == nil && (conflict || plan.Request.Revisions[0] != rev):
		m.Fatalf("reverted %d at %d, want %d with conflict=%t", plan.Request.Revisions, m.latest(), rev, conflict)
	case err == nil && len(writes) > 0:
		m.add(modelRevision{author: author, reverts: rev}, writes)
	}
	m.checkState(n, true, m.latest())
}

func (m *historyModel) checkState(n *Node, complete bool, rev kv.Revision) {
	for _, key := range []string{"a", "b", "c", "heartbeat"} {
		reader, got := undo.NewReader(undo.Join(n, n.History())), ""
		res := succeeds[kv.RangeResult](m.T)(reader.Range(m.Context(), kv.Range{Key: []byte(key), Revision: rev}))
		for _, k := range res.KVs {
			got = string(k.Value)
		}
		if err, want := reader.Err(), m.log[rev].state[key].text; err == nil && got != want || err != nil && complete {
			m.Fatalf("%s at revision %d: got %q and %v, want %q", key, rev, got, err, want)
		}
	}
}

// checkAudit checks that each revision of an author is listed, counted or in a gap.
func (m *historyModel) checkAudit(n *Node, complete bool, author string) {
	var gaps []kv.HistoryGap
	listed, hidden := map[kv.Revision]int{}, 0
	for page, err := range undo.Pages(m.Context(), n.History(), kv.HistoryQuery{Audit: true, Author: author, HideRoutine: true, Limit: 7}) {
		succeeds[any](m.T)(nil, err)
		gaps, hidden = append(gaps, page.Gaps...), hidden+page.Hidden
		for _, r := range page.Records {
			listed[r.Revision] += len(r.Changes)
		}
	}
	inGap := func(rev kv.Revision) bool {
		return slices.ContainsFunc(gaps, func(g kv.HistoryGap) bool { return g.From <= rev && rev <= g.To })
	}
	for i, r := range m.log {
		rev, want := kv.Revision(i), 0
		if r.routine && listed[rev] > 0 && inGap(m.log[rev-1].state["heartbeat"].edit) { // the previous TTL is unknown
			r.routine = false
		}
		if r.author == author && r.routine {
			hidden--
		} else if r.author == author {
			want = len(r.keys)
		}
		if listed[rev] != want && (listed[rev] != 0 || complete || !inGap(rev)) {
			m.Fatalf("the audit of %s has %d changes at revision %d, want %d; gaps %v", author, listed[rev], rev, want, gaps)
		}
	}
	if len(gaps) == 0 && hidden != 0 {
		m.Fatalf("the number of hidden changes of %s is wrong by %d", author, hidden)
	}
}

func TestHistoryAgainstModel(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c, r := unequalJournals(t), rand.New(rand.NewPCG(seed, 0))
				succeeds[any](t)(nil, c.nodes[0].History().ChangeHistory(t.Context(), kv.HistoryChange{MaxBytes: new(int64(2 << 20))}))
				m := &historyModel{t, []modelRevision{{}, {state: map[string]modelValue{}}}}
				oneOf := func(all ...string) string { return all[r.IntN(len(all))] }
				for step := range 300 {
					i, author := r.IntN(2), oneOf("alice", "bob", "carol")
					n, recent := c.nodes[i], max(1, m.latest()-kv.Revision(r.IntN(8)))
					switch x := r.IntN(40); {
					case step%30 == 29: // fills a segment, so that a gap can lie between records
						noise := make([]byte, 70_000)
						_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
						m.edit(n, "program", map[string]string{fmt.Sprint("large", step): string(noise)})
					case x < 13:
						m.edit(n, author, map[string]string{oneOf("a", "b", "c"): oneOf("on", "off", ""), oneOf("a", "b"): oneOf("on", "off", "")})
					case x < 17:
						m.edit(n, "program", map[string]string{"heartbeat": oneOf("up", "up", "down")})
					case x < 23:
						m.undo(n, i == 0, author, 0)
					case x < 31 && m.log[recent].author != "program":
						m.undo(n, i == 0, author, recent)
					case x < 34:
						m.checkState(n, i == 0, 1+kv.Revision(r.Int64N(int64(m.latest()))))
					case x < 37:
						m.checkAudit(n, i == 0, oneOf(author, "program"))
					case x < 38:
						_, _ = n.Compact(t.Context(), m.latest()) // fails if it is compacted already
					default:
						loseSegment(t, c, oneOf("main-*", "busy-*"), r.IntN)
					}
				}
			})
		})
	}
}
