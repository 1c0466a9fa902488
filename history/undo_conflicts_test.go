package history_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// These tests check three rules: a result is complete or says what it omits, unknown is never
// reported as absent, and an undo reverts exactly the change that the user means, or nothing.

func (f *fixture) ok(_ any, err error) {
	f.Helper()
	f.check(err)
}

func TestEqualValuesDoNotHideConflicts(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		mistake string
		later   []string
	}{
		"changed back":     {"p/000001=on", []string{"p/000001=off", "p/000001=on"}},
		"confirmed":        {"p/000001=on", []string{"p/000001=on"}},
		"deleted again":    {"-p/000001", []string{"p/000001=new", "-p/000001"}},
		"one of many keys": {"-p/", []string{"p/000029=new", "-p/"}},
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			f.fill(30)
			bob, rev := f.as(client.Config{Author: "bob"}), f.write(c.mistake)
			for _, change := range c.later {
				bob.write(change)
			}
			f.refused(last, history.ErrConflict)
			f.refused(revisions(rev), history.ErrConflict)
			if len(c.later) > 1 {
				bob.undo(last)
				bob.undo(last)
			}
			f.equal(len(f.undo(history.UndoRequest{Force: len(c.later) == 1})), 1)
		})
	}
}

func TestOnlyARepeatedCommandIsNoConflict(t *testing.T) {
	t.Parallel()
	for message, conflict := range map[string]bool{"": false, "trial": false, "approved": true} {
		f := start(t)
		put := func(message string) kv.Revision {
			res, err := f.Put(kv.WithAuthor(f.ctx, kv.Author{Message: message}), "flag", "on")
			f.check(err)
			return res.Revision
		}
		rev := put("trial")
		put(message)
		if err := f.plan(revisions(rev)).Check(); errors.Is(err, history.ErrConflict) != conflict {
			t.Errorf("second put with the message %q: got %v, want conflict=%t", message, err, conflict)
		}
	}
}

func TestRevertedChangesAreNoConflict(t *testing.T) {
	t.Parallel()
	f := start(t)
	bob, rev := f.as(client.Config{Author: "bob"}), f.write("p/a=1")
	bob.undo(revisions(bob.write("p/a=2"), bob.write("p/a=3")))
	bob.write("-p/")
	bob.undo(prefixTo("p/", rev))
	f.undo(last)
	f.expect("")
}

func TestLastChangeInDoubt(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, act := range map[string]func(f *fixture){
		"role":     func(f *fixture) { f.ok(f.AddRole(f.ctx, "web")) },
		"settings": func(f *fixture) { f.check(f.ChangeHistory(f.ctx, kv.HistoryChange{MaxAge: new(time.Hour)})) },
		"job":      func(f *fixture) { f.ok(coord.NewQueue(f, "q").Add(f.ctx, []byte("job"))) },
		"partial undo": func(f *fixture) {
			f.undo(history.UndoRequest{Revisions: []kv.Revision{f.write("a=1 b=1")}, Key: []byte("a")})
		},
		"undo of an older change": func(f *fixture) {
			rev := f.write("a=1")
			f.write("b=1")
			f.undo(revisions(rev))
		},
		"undo that a colleague has reverted": func(f *fixture) {
			f.write("a=1")
			f.as(client.Config{Author: "bob"}).undo(revisions(f.undo(last)...))
		},
		"undo that a colleague has reverted in part": func(f *fixture) {
			f.write("a=1 b=1")
			f.as(client.Config{Author: "bob"}).undo(history.UndoRequest{Revisions: f.undo(last), Key: []byte("b")})
		},
		"two undos before a restored state": func(f *fixture) {
			f.write("a=1")
			rev := f.write("a=2")
			f.undo(last)
			f.undo(last)
			f.as(client.Config{Author: "bob"}).undo(prefixTo("a", rev))
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := start(t)
			f.write("older=1")
			act(f)
			if res, err := f.try(last); kv.CodeOf(err) != kv.FailedPrecondition {
				t.Errorf("got %+v and %v, want a refusal", res, err)
			}
		})
	}
}

// withGap is a client whose results have an additional gap.
type withGap struct {
	*client.Client
	gap kv.HistoryGap
}

func (s withGap) Records(ctx context.Context, q kv.HistoryQuery) (kv.HistoryPage, error) {
	page, err := s.Client.Records(ctx, q)
	page.Gaps = append(page.Gaps, s.gap)
	return page, err
}

func (s withGap) RangeAt(ctx context.Context, r kv.PastRange) (kv.PastRangeResult, error) {
	page, err := s.Client.RangeAt(ctx, r)
	page.Gaps = append(page.Gaps, s.gap)
	return page, err
}

func TestGapsOfEachSeries(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.write("a=1")
	deleted, later := f.write("-a"), f.as(client.Config{Author: "bob"}).write("b=1")
	f.compact()
	for _, series := range []kv.Series{kv.SeriesMain, kv.SeriesBusy, kv.SeriesAdmin} {
		s := withGap{f.Client, kv.HistoryGap{Series: series, From: later, To: later, Reason: kv.GapMissing}}
		if _, err := history.PlanUndo(f.ctx, s, last); !errors.Is(err, kv.ErrHistoryGap) {
			t.Errorf("%v: the last change can be in the gap, but got %v", series, err)
		}
		p, err := history.PlanUndo(f.ctx, s, revisions(deleted))
		f.check(err)
		if errors.Is(p.Check(), history.ErrConflict) != (series == kv.SeriesMain) {
			t.Errorf("%v: undo of a deletion before the gap: %v", series, p.Check())
		}
		reader := history.NewReader(s)
		f.ok(reader.Range(f.ctx, kv.Range{Key: []byte("session"), Revision: deleted}))
		if series != kv.SeriesAdmin && reader.Err() == nil {
			t.Errorf("%v: a key that can have been deleted in the gap counts as absent", series)
		}
	}
}

func TestRestoredStateOmitsCoordination(t *testing.T) {
	t.Parallel()
	f := start(t)
	const done, waiting = "q/jobs/0000000000000001-a-0", "q/jobs/0000000000000002-b-0"
	old := f.write("q/jobs/limit=1 " + done + "=x")
	f.write("q/jobs/limit=2 _concord/services/web/a=x _concord/x=1 -" + done + " " + waiting + "=x")
	r := history.UndoRequest{Key: []byte{0}, End: []byte{0}, To: old}
	f.equal(skipped(f.plan(r)), "_concord/services/web/a:coordination "+done+":coordination "+waiting+":coordination")
	f.undo(r)
	f.expect(waiting + "=x q/jobs/limit=1")
}

func TestUndoNeedsOnlyNecessaryValues(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.check(f.ChangeHistory(f.ctx, kv.HistoryChange{AddExclude: []string{"secret"}, MaxBytes: new(int64(1 << 20))}))
	f.write("secret=typo")
	f.undo(last)
	f.expect("")
	large := "large=" + strings.Repeat("x", 600_000)
	f.write(large)
	f.write("-large")
	f.equal(f.newest().Author.Name, "alice")
	f.undo(last)
	f.expect(large)
	f.write("-large")
	f.compact()
	f.equal(skipped(f.plan(last)), "large:too_large")
	f.refused(last, kv.ErrHistoryGap)
}

func TestRoutesSayWhatTheyOmit(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.ok(coord.NewQueue(f, "q").Add(f.ctx, []byte("job")))
	f.write("_concord/x=1 _concord/services/web/a/maintenance/health={}")
	for _, value := range []string{"a", "a", "b"} {
		f.ok(f.Put(f.ctx, "banner", value, kv.WithTTL(time.Hour)))
	}
	f.write("-banner")
	for _, c := range []struct{ request, body, want string }{
		{"GET /v1/history?hide-routine=true", "", `"hidden":3`},
		{"GET /v1/history?hide-routine=true&no-changes=true", "", `"hidden":3`},
		{"GET /v1/history?hide-routine=true&rev=6", "", `"ttl_ms":3600000`},
		{"GET /v1/audit?hide-routine=true", "", `maintenance/health`},
		{"GET /v1/history?rev=2", "", `"class":"queue"`},
		{"GET /v1/history?only-deletions=true&max-rev=6", "", `"records":[]`},
		{"GET /v1/history?only-deletions=true", "", `"change":"delete"`},
		{"GET /v1/history/diff?prefix=&rev=1", "", `"hidden":2`},
		{"GET /v1/history/blame?prefix=", "", `"hidden":2`},
		{"POST /v1/history/undo", `{"revisions":[2],"dry_run":true}`, `"cautions":["the undo changes a queue`},
	} {
		if status, got := f.http(c.request, c.body); status != 200 || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %d %s, want %s", c.request, status, got, c.want)
		}
	}
}

func TestAnotherTTLIsNoRenewal(t *testing.T) {
	t.Parallel()
	f := start(t)
	lease, err := f.Grant(f.ctx, kv.Grant{TTL: time.Hour})
	f.check(err)
	var want []kv.Revision
	for _, c := range []struct {
		ttl    time.Duration
		lease  kv.LeaseID
		listed bool
	}{
		{time.Hour, 0, true}, {time.Hour, 0, false}, {72 * time.Hour, 0, true}, {72 * time.Hour, 0, false}, {time.Hour, 0, true},
		{0, lease.ID, true}, {0, lease.ID, false}, {time.Minute, lease.ID, true}, {time.Minute, lease.ID, false}, {0, lease.ID, true},
	} {
		for range 300 { // the previous put is in another block of the journal
			f.write("_concord/x=1")
		}
		res, err := f.Txn(f.ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("maintenance"), TTL: c.ttl, Lease: c.lease}}})
		f.check(err)
		if c.listed {
			want = slices.Insert(want, 0, res.Revision)
		}
	}
	for _, q := range []kv.HistoryQuery{{}, {Audit: true}, {Limit: 1}, {Author: "alice", NoChanges: true}, {Key: []byte("maintenance")}} {
		var got []kv.Revision
		q.HideRoutine, q.Series = true, kv.SeriesBusy
		for page, err := range history.Pages(f.ctx, f.Client, q) {
			f.check(err)
			for _, r := range page.Records {
				got = append(got, r.Revision)
			}
		}
		f.equal(got, want)
	}
}

func TestMetadataNeedsPermission(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.check(f.ChangeHistory(f.ctx, kv.HistoryChange{AddExclude: []string{"i", "in/secret", "out/"}}))
	f.enableAuth()
	for range 2 { // the second token has the name of the first
		secret := kv.NewSecretToken()
		id, err := kv.ParseSecretToken(secret)
		f.check(err)
		permissions := []kv.Permission{{Access: kv.WriteAccess, Key: []byte("in/"), End: []byte("in0")}}
		_, _, err = f.node.CreateToken(f.ctx, kv.NewAccessToken{ID: id, Name: "deploy", Permissions: permissions})
		f.check(err)
		c := f.as(client.Config{Token: secret})
		f.ok(c.Put(kv.WithAuthor(f.ctx, kv.Author{Message: "confidential"}), "in/a", "1"))
		page, err := c.Records(f.ctx, kv.HistoryQuery{Own: true, NoChanges: true})
		if err != nil || len(page.Records) != 1 || page.Records[0].Author.Message != "" {
			t.Errorf("got %+v and %v, want one record without its message", page.Records, err)
		}
		status, err := c.HistoryStatus(f.ctx)
		f.check(err)
		f.equal(status.Exclude, "[i in/secret]")
		_, body := f.http("GET /v1/history", "", "Authorization", "Bearer "+secret)
		f.equal(strings.Contains(body, `"restricted":true`), true)
		f.ok(f.node.RevokeAccessToken(f.ctx, id))
	}
}
