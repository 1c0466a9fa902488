package history_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/configfile/apply"
	"github.com/concord-kv/concord/internal/config/configfile/load"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

var last history.UndoRequest

func (f *fixture) refused(r history.UndoRequest, want error) {
	f.Helper()
	before := f.node.Status().Revision
	if _, err := f.try(r); !errors.Is(err, want) || f.node.Status().Revision != before {
		f.Fatalf("got the error %v and %d new revisions, want %v and none", err, f.node.Status().Revision-before, want)
	}
}

func TestUndoRevision(t *testing.T) {
	t.Parallel()
	f := start(t)
	const before = "a=1 b= c\xff=\x00\xfe"
	f.write(before)
	rev := f.write("a=2 -b -c d=4")
	f.compact()
	written := f.undo(revisions(rev))
	f.expect(before)
	f.equal(len(written), 1)
	f.equal(len(f.undo(revisions(rev))), 0)
	f.undo(revisions(written...))
	f.expect("a=2 d=4")
	f.refused(revisions(99), kv.ErrFutureRevision)
}

func TestUndoKeepsLaterChanges(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.write("a=1 b=1")
	rev := f.write("a=2 b=2")
	later := f.write("b=3")
	f.refused(revisions(rev), history.ErrConflict)
	back := f.undo(history.UndoRequest{Revisions: []kv.Revision{rev}, Partial: true})
	f.expect("a=1 b=3")
	f.undo(revisions(back...))
	back = f.undo(history.UndoRequest{Revisions: []kv.Revision{rev}, Force: true})
	f.expect("a=1 b=1")
	f.undo(revisions(back...))
	f.undo(revisions(later, rev))
	f.expect("a=1 b=1")

	first := f.write("c=1")
	f.write("c=2")
	f.refused(revisions(first, f.write("c=3")), history.ErrConflict)
}

func TestConcurrentWriter(t *testing.T) {
	t.Parallel()
	f := start(t)
	old := f.write("p/a=1 p/b=1")
	for _, r := range []history.UndoRequest{revisions(f.write("-p/")), prefixTo("p/", old)} {
		p := f.plan(r)
		f.write("p/b=other")
		if _, err := p.Commit(f.ctx); !errors.Is(err, history.ErrConflict) || !strings.Contains(err.Error(), "p/b") {
			t.Fatalf("got %v, want a conflict for p/b", err)
		}
		f.refused(p.Request, history.ErrConflict)
		f.expect("p/b=other")
		f.write("-p/")
	}
}

func TestLastChange(t *testing.T) {
	t.Parallel()
	alice := start(t)
	bob := alice.as(client.Config{Author: "bob"})
	alice.write("a=1")
	alice.write("a=2")
	alice.write("a=2") // changes nothing
	alice.write("a=3")
	byBob := bob.write("b=1")
	_, err := alice.as(client.Config{Author: "service"}).Put(alice.ctx, "heartbeat", "", kv.WithTTL(time.Hour))
	alice.check(err)

	alice.undo(last)
	alice.expect("a=2 b=1 heartbeat=")
	second := alice.undo(last)
	alice.expect("a=1 b=1 heartbeat=")
	alice.undo(revisions(second...)) // the change a=2 counts again
	alice.expect("a=2 b=1 heartbeat=")
	alice.undo(revisions(byBob)) // this is an ordinary change of alice
	alice.undo(last)
	alice.expect("a=2 b=1 heartbeat=")
	alice.undo(last)
	alice.undo(last)
	alice.expect("b=1 heartbeat=")
	if _, err := alice.try(last); kv.CodeOf(err) != kv.NotFound {
		t.Fatalf("got %v, want NotFound", err)
	}
	bob.undo(last)
	alice.expect("heartbeat=")
}

func TestLastChangeIsNeverAnOlderOne(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.write("older=1")
	_, err := f.Put(f.ctx, "session", "1", kv.WithTTL(time.Hour))
	f.check(err)
	f.write("-session")
	f.undo(last)
	f.expect("older=1 session=1")
	f.undo(last)
	f.expect("older=1")

	refused := func(want ...kv.Revision) {
		t.Helper()
		_, err := f.try(last)
		doubt, ok := errors.AsType[*history.LastChangeError](err)
		if !ok || kv.CodeOf(err) != kv.FailedPrecondition || !slices.Equal(doubt.Revisions, want) {
			t.Fatalf("got %v, want a refusal with the revisions %d", err, want)
		}
	}
	f.write("older=1")
	refused()
	lease, err := f.Grant(f.ctx, kv.Grant{TTL: time.Hour})
	f.check(err)
	lock, err := f.Put(f.ctx, "lock", "1", kv.WithLease(lease.ID))
	f.check(err)
	refused(lock.Revision)
	refused(f.write("_concord/x=1"))

	for range 1000 {
		_, err = f.node.Put(f.ctx, "counter", "1")
		f.check(err)
	}
	f.write("counter=2")
	f.undo(last)
	f.expect("counter=1 lock=1 older=1")
}

func TestLastChangeOfUnreadableKey(t *testing.T) {
	t.Parallel()
	f := start(t)
	writer := f.enableAuth()(kv.WriteAccess, "in/")
	writer.write("in/a=1")
	if _, err := writer.try(last); kv.CodeOf(err) != kv.PermissionDenied {
		t.Errorf("got %v, want PermissionDenied", err)
	}
}

func TestLastChangeIsAllTransactionsOfAnUndo(t *testing.T) {
	t.Parallel()
	for name, request := range map[string]func(good, bad kv.Revision) history.UndoRequest{
		"revision":  func(_, bad kv.Revision) history.UndoRequest { return revisions(bad) },
		"revisions": func(_, bad kv.Revision) history.UndoRequest { return revisions(bad-1, bad) },
		"prefix":    func(good, _ kv.Revision) history.UndoRequest { return prefixTo("p/", good) },
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			bob := f.as(client.Config{Author: "bob"})
			f.write("older=1")
			good := bob.apply("a=1 b=2 c=3 d=4 e=5")
			bob.write("p/e=5")
			r, limited := request(good, bob.write("-p/")), history.UndoRequest{Limits: kv.Limits{Ops: 2}}
			r.Limits = limited.Limits
			f.equal(len(f.undo(r)), 3)
			f.expect("older=1 p/a=1 p/b=2 p/c=3 p/d=4 p/e=5")

			p := f.plan(limited)
			ctx, cancel := context.WithCancel(f.ctx)
			p.Progress = func(int) { cancel() }
			if res, err := p.Commit(ctx); !errors.Is(err, context.Canceled) || res.Keys != 2 || len(p.Changes) != 5 {
				t.Fatalf("got %+v of %d changes and %v, want 2 of 5 and a cancellation", res, len(p.Changes), err)
			}
			if _, err := f.try(limited); !errors.As(err, new(*history.LastChangeError)) {
				t.Fatalf("got %v, want a refusal, because the caller can mean the rest or the interrupted undo", err)
			}
			limited.Revisions = p.Request.Revisions
			f.undo(limited)
			f.expect("older=1")
			f.undo(last)
			f.expect("")
		})
	}
}

func TestLastChangeIsAllTransactionsOfALoad(t *testing.T) {
	t.Parallel()
	var lines strings.Builder
	for i := range 50 {
		fmt.Fprintf(&lines, `{"key":"p/%d","value":"new"}`+"\n", i)
	}
	f := start(t)
	for _, id := range []string{"", "file"} {
		f.write("p/7=old")
		_, err := load.Run(f.ctx, f, strings.NewReader(lines.String()), load.Request{ID: id})
		f.check(err)
		whole := f.plan(last)
		f.equal(len(whole.Changes), 50)
		all := whole.Request.Revisions
		f.equal(f.plan(revisions(all...)).Cautions(), []string{})
		for _, part := range [][]kv.Revision{all[:1], all[1:], all[:len(all)-1]} {
			if got := fmt.Sprint(f.plan(revisions(part...)).Cautions()); !strings.Contains(got, fmt.Sprint("from revision ", all[0])) {
				t.Errorf("the undo of %v, a part of %v, has the cautions %s", part, all, got)
			}
		}
		f.undo(last)
		f.expect("p/7=old")
		f.undo(last)
		f.expect("")
	}
}

func TestAnonymousCallerHasNoLastChange(t *testing.T) {
	t.Parallel()
	f := start(t)
	rev := f.as(client.Config{}).write("theirs=1")
	status, body := f.http("POST /v1/history/undo", "{}")
	if status == 200 || !strings.Contains(body, fmt.Sprintf("revision %d ", rev)) {
		t.Errorf("got %d %s, want a refusal that names revision %d", status, body, rev)
	}
	f.expect("theirs=1")
}

// afterWrite is a client that calls a function between the effect of a write and its response.
type afterWrite struct {
	*client.Client
	call func(ctx context.Context) error
}

func (s afterWrite) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	res, err := s.Client.Txn(ctx, t)
	if err == nil && !t.ReadOnly() {
		err = s.call(ctx)
	}
	return res, err
}

func TestStoppedUndoReportsAllWrites(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.write("p/a=1 p/b=2 p/c=3")
	r := history.UndoRequest{Revisions: []kv.Revision{f.write("-p/")}, Limits: kv.Limits{Ops: 1}}
	ctx, cancel := context.WithCancel(f.ctx)
	defer cancel()
	var failure error
	writes := 0
	commit := func(ctx context.Context) (history.UndoResult, error) {
		writes = 0
		p, err := history.PlanUndo(f.ctx, afterWrite{f.Client, func(ctx context.Context) error {
			writes++
			if writes < 2 {
				return nil
			}
			cancel()
			return cmp.Or(failure, ctx.Err())
		}}, r)
		f.check(err)
		return p.Commit(ctx)
	}

	res, err := commit(ctx)
	if !errors.Is(err, context.Canceled) || res.Keys != 2 {
		t.Fatalf("got %+v and %v, want 2 keys and a cancellation", res, err)
	}
	f.undo(revisions(res.Revisions...))
	f.expect("")

	failure = kv.ErrUnavailable
	if _, err := commit(f.ctx); !errors.Is(err, failure) || !strings.Contains(err.Error(), "may have written 1 more") {
		t.Errorf("got %v, want an error that names the uncertain write", err)
	}
}

// withoutHistory is a client of a server that, like etcd, lacks the routes of the history.
type withoutHistory struct{ *client.Client }

func (withoutHistory) HistoryStatus(context.Context) (kv.HistoryStatus, error) {
	return kv.HistoryStatus{}, kv.ErrUnsupported
}

func (withoutHistory) RequestLimits(context.Context) (kv.Limits, error) {
	return kv.Limits{}, kv.ErrUnsupported
}

func TestUndoWithoutTheRoutesOfTheHistory(t *testing.T) {
	t.Parallel()
	f := startWithout(t)
	old := f.write("p/a=1")
	f.write("-p/")
	p, err := history.PlanUndo(f.ctx, withoutHistory{f.Client}, prefixTo("p/", old))
	f.check(err)
	_, err = p.Commit(f.ctx)
	f.check(err)
	f.expect("p/a=1")
}

func TestLeasesAndTTLs(t *testing.T) {
	t.Parallel()
	f := start(t)
	for i, ttl := range []time.Duration{time.Hour, time.Minute} {
		lease, err := f.Grant(f.ctx, kv.Grant{TTL: ttl})
		f.check(err)
		_, err = f.Put(f.ctx, fmt.Sprint("p/lease", i), "x", kv.WithLease(lease.ID))
		f.check(err)
		_, err = f.Put(f.ctx, fmt.Sprint("p/ttl", i), "x", kv.WithTTL(ttl))
		f.check(err)
	}
	old := f.write("p/plain=x")
	before, err := f.Range(f.ctx, kv.Range{Key: []byte("p/"), End: []byte("p0")})
	f.check(err)
	deleted := f.write("-p/")
	f.cluster.Advance(10 * time.Minute)
	_, err = f.Put(f.ctx, "p/lock", "x", kv.WithTTL(time.Hour))
	f.check(err)

	f.equal(skipped(f.plan(revisions(deleted))), "p/lease1:lease_ended p/ttl1:ttl_ended")
	f.equal(skipped(f.plan(prefixTo("p/", old))), "p/lease1:lease_ended p/lock:temporary p/ttl1:ttl_ended")
	f.undo(prefixTo("p/", old))
	f.expect("p/lease0=x p/lock=x p/plain=x p/ttl0=x")
	after, err := kv.GetKeys(f.ctx, f, 0, "p/lease0", "p/ttl0")
	f.check(err)
	f.equal(after.KVs[0].Lease, before.KVs[0].Lease)
	if moved := after.KVs[1].Expires.Sub(before.KVs[3].Expires); moved != 0 {
		t.Errorf("the expiry has moved by %v", moved)
	}
}

func TestUnknownValuesAreNeverWritten(t *testing.T) {
	t.Parallel()
	f := startWithout(t)
	early := f.write("p/early=1")
	f.refused(revisions(early), kv.ErrHistoryDisabled)
	inGap := f.write("-p/early")
	f.check(f.ChangeHistory(f.ctx, kv.HistoryChange{Enabled: new(true), AddExclude: []string{"p/secret"}}))
	old := f.write("p/a=1 p/purged=1 p/secret=1")
	rev := f.write("-p/a p/purged=2 p/secret=2 p/secret2=1")
	_, err := f.Purge(f.ctx, []byte("p/purged"), nil)
	f.check(err)
	f.compact()

	for _, r := range []history.UndoRequest{revisions(rev), prefixTo("p/", old)} {
		f.equal(skipped(f.plan(r)), "p/purged:purged p/secret:excluded")
		f.refused(r, kv.ErrHistoryGap)
	}
	f.refused(revisions(inGap), kv.ErrHistoryGap)
	f.refused(prefixTo("p/e", early), kv.ErrHistoryGap)
	f.undo(history.UndoRequest{Revisions: []kv.Revision{rev}, Partial: true})
	f.expect("p/a=1 p/purged=2 p/secret=2")
}

func TestUndoFromMemoryWithoutHistory(t *testing.T) {
	t.Parallel()
	f := startWithout(t)
	old := f.write("p/a=1")
	f.write("-p/")
	f.undo(prefixTo("p/", old))
	f.expect("p/a=1")
	f.compact()
	f.refused(prefixTo("p/", old), kv.ErrHistoryDisabled)
}

func TestPermissions(t *testing.T) {
	t.Parallel()
	f := start(t)
	old := f.write("in/a=1 out/a=1")
	rev := f.write("in/a=2 out/a=2")
	f.compact()
	token := f.enableAuth()
	reader, writer, both := token(kv.ReadAccess, "in/"), token(kv.WriteAccess, "in/"), token(kv.ReadWriteAccess, "in/")
	part := history.UndoRequest{Revisions: []kv.Revision{rev}, Key: []byte("in/"), End: []byte("in0")}
	for i, c := range []struct {
		f *fixture
		r history.UndoRequest
	}{{reader, part}, {writer, part}, {writer, prefixTo("in/", old)}, {both, revisions(rev)}, {both, prefixTo("out/", old)}} {
		if _, err := c.f.try(c.r); kv.CodeOf(err) != kv.PermissionDenied {
			t.Errorf("case %d: got %v, want PermissionDenied", i, err)
		}
	}
	if _, err := history.NewReader(both).Range(f.ctx, kv.Range{Key: []byte("out/a"), Revision: old}); kv.CodeOf(err) != kv.PermissionDenied {
		t.Errorf("old value: got %v, want PermissionDenied", err)
	}
	f.expect("in/a=2 out/a=2")
	both.undo(part)
	f.expect("in/a=1 out/a=2")
}

func TestSeveralTransactionsAndResumption(t *testing.T) {
	t.Parallel()
	f := start(t)
	const all = "p/a=1 p/b=2 p/c=3 p/d=4 p/e=5"
	f.write(all)
	rev := f.write("-p/")
	f.serve(server.Config{Limits: kv.Limits{Ops: 2}})
	f.equal(f.plan(history.UndoRequest{Revisions: []kv.Revision{rev}, Limits: kv.Limits{Ops: 2, RequestBytes: 7}}).Transactions(), 5)
	p := f.plan(last)
	f.equal(p.Transactions(), 3)
	ctx, cancel := context.WithCancel(f.ctx)
	p.Progress = func(int) { cancel() }
	first, err := p.Commit(ctx)
	if !errors.Is(err, context.Canceled) || first.Keys != 2 {
		t.Fatalf("got %+v and %v, want 2 keys and a cancellation", first, err)
	}
	rest := f.undo(revisions(rev))
	f.expect(all)
	f.undo(revisions(append(first.Revisions, rest...)...))
	f.expect("")
}

func (f *fixture) apply(lines string) kv.Revision {
	f.Helper()
	r := apply.Request{Prefix: "p/", Name: "test", Prune: true}
	for _, line := range strings.Fields(lines) {
		key, value, _ := strings.Cut(line, "=")
		r.Entries = append(r.Entries, configfile.Entry{Key: key, Value: []byte(value)})
	}
	p, err := apply.New(f.ctx, f, r)
	f.check(err)
	rev, err := p.Commit(f.ctx, f)
	f.check(err)
	return rev
}

// After an undo, apply --prune deletes the same keys as before the reverted change.
func TestRestoredKeysKeepTheirConfiguration(t *testing.T) {
	t.Parallel()
	for name, mistake := range map[string]func(f *fixture, good kv.Revision) history.UndoRequest{
		"apply":  func(f *fixture, _ kv.Revision) history.UndoRequest { return revisions(f.apply("a=2 new=1")) },
		"delete": func(f *fixture, _ kv.Revision) history.UndoRequest { return revisions(f.write("-p/")) },
		"all":    func(f *fixture, _ kv.Revision) history.UndoRequest { return revisions(f.write("-p/ -_")) },
		"record": func(f *fixture, _ kv.Revision) history.UndoRequest { return revisions(f.write("-_")) },
		"prefix": func(f *fixture, good kv.Revision) history.UndoRequest {
			f.apply("a=2 new=1")
			f.apply("other=1")
			return prefixTo("p/", good)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			f.apply("a=1 b=1 edited=1")
			good := f.write("p/edited=2 p/foreign=1")
			r := mistake(f, good)
			f.compact()
			f.undo(r)
			f.expect("p/a=1 p/b=1 p/edited=2 p/foreign=1")
			f.apply("z=1")
			f.expect("p/edited=2 p/foreign=1 p/z=1")
		})
	}
}

func TestEmbedded(t *testing.T) {
	t.Parallel()
	f := start(t)
	_, err := kv.Put(f.ctx, f.node, "a", "1")
	f.check(err)
	f.write("b=1")
	p, err := history.PlanUndo(f.ctx, history.Join(f.node, f.node.History()), last)
	f.check(err)
	_, err = p.Commit(f.ctx)
	f.check(err)
	f.expect("b=1")
	f.equal(f.newest().Author, kv.Author{Interface: kv.InterfaceEmbedded, Reverts: 2})
}

// fill writes n keys with values of 100 bytes.
func (f *fixture) fill(n int) {
	var changes []string
	for i := range n {
		changes = append(changes, fmt.Sprintf("p/%06d=%0100d", i, i))
		if len(changes) == 10_000 || i == n-1 {
			f.write(strings.Join(changes, " "))
			changes = nil
		}
	}
}

func TestLimitOfOneTransaction(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.fill(10_001)
	rev := f.write("-p/")
	f.compact()
	f.equal(f.plan(prefixTo("p/00", rev-1)).Transactions(), 1)
	f.equal(len(f.undo(revisions(rev))), 2)
	d, err := history.Diff(f.ctx, f, history.DiffRequest{Key: []byte("p/"), End: []byte("p0"), From: rev - 1})
	f.check(err)
	f.equal(len(d.Changes)+len(d.Unknown), 0)
}

// BenchmarkUndo10000 restores 10,000 deleted keys through the client, as 'concord undo' does. The
// disk is in memory.
func BenchmarkUndo10000(b *testing.B) {
	f := start(b)
	f.fill(10_000)
	for b.Loop() {
		b.StopTimer()
		rev := f.write("-p/")
		f.compact()
		b.StartTimer()
		f.equal(len(f.undo(revisions(rev))), 1)
	}
}

// The undo of an older apply ends its adoption, but the later file still contains the key.
func TestUndoOfAnOlderAdoption(t *testing.T) {
	t.Parallel()
	f := start(t)
	run := func(r apply.Request) kv.Revision {
		p, err := apply.New(f.ctx, f, r)
		f.check(err)
		rev, err := p.Commit(f.ctx, f)
		f.check(err)
		return rev
	}
	f.write("p/a=1 p/b=1")
	entries := []configfile.Entry{{Key: "a", Value: []byte("1")}, {Key: "b", Value: []byte("1")}}
	adoption := run(apply.Request{Prefix: "p/", Name: "test", Entries: entries, Adopt: true})
	f.apply("a=1 b=1 c=1")
	f.undo(revisions(adoption))
	run(apply.Request{Prefix: "p/", Name: "other", Entries: entries[:1], Adopt: true})
	run(apply.Request{Prefix: "p/", Name: "other", Prune: true})
	f.apply("a=1")
	f.expect("p/a=1 p/b=1")
}
