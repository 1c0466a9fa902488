package history_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// follow returns the records of alice after a position, a text for each, and the gaps.
func (f *fixture) follow(after history.Position) (entries []history.Entry, texts []string, gaps []kv.HistoryGap) {
	after, err := history.ParsePosition(after.String())
	f.check(err)
	for follower := history.NewFollower(f, kv.HistoryQuery{Audit: true, Author: "alice"}, after); ; {
		b, err := follower.Next(f.ctx)
		f.check(err)
		entries, gaps = append(entries, b.Entries...), append(gaps, b.Gaps...)
		for _, e := range b.Entries {
			if e.Admin != nil {
				texts = append(texts, e.Admin.Action)
			} else {
				texts = append(texts, fmt.Sprint(len(e.Changes)))
			}
		}
		if !b.More {
			return entries, texts, gaps
		}
	}
}

func TestFollowResumesAtEachPosition(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.ok(f.AddRole(f.ctx, "a"))
	f.write("a=1")
	f.ok(f.AddRole(f.ctx, "b"))
	f.ok(f.DeleteRole(f.ctx, "b"))
	f.write("a=2 b=2")
	f.ok(f.DeleteRole(f.ctx, "a"))
	entries, all, gaps := f.follow(history.Position{})
	f.equal(fmt.Sprint(all, gaps), "[role add 1 role add role delete 2 role delete] []")
	for i, e := range entries {
		_, rest, _ := f.follow(e.Position)
		f.equal(rest, all[i+1:])
	}

	f.check(f.ChangeHistory(f.ctx, kv.HistoryChange{Enabled: new(false)}))
	f.write("unrecorded=1")
	f.check(f.ChangeHistory(f.ctx, kv.HistoryChange{Enabled: new(true)}))
	entries, all, gaps = f.follow(entries[5].Position)
	f.equal(fmt.Sprint(all, len(gaps)), "[history disable history enable] 1")
	_, all, gaps = f.follow(entries[0].Position)
	f.equal(fmt.Sprint(all, len(gaps)), "[history enable] 0")
}

func TestFollowSplitsBatchesButNotRecords(t *testing.T) {
	need.Long(t)
	t.Parallel()
	f := start(t)
	f.fill(10_001)
	f.write("-p/")
	_, all, _ := f.follow(history.Position{})
	f.equal(all, "[10000 1 10001]")
}

// smallJournal simulates a cluster whose first member has deleted its oldest records of the series
// main. others contains the error that each further member returns, or nil if that member has all
// records.
type smallJournal struct {
	kv.History
	expired kv.Revision
	others  []error
}

type otherMember struct{}

func (s *smallJournal) EachJournal(ctx context.Context) iter.Seq[context.Context] {
	all := []context.Context{ctx}
	for i := range s.others {
		all = append(all, context.WithValue(ctx, otherMember{}, i))
	}
	return slices.Values(all)
}

func (s *smallJournal) Records(ctx context.Context, q kv.HistoryQuery) (kv.HistoryPage, error) {
	page, err := s.History.Records(ctx, q)
	if i, ok := ctx.Value(otherMember{}).(int); ok {
		return page, errors.Join(err, s.others[i])
	}
	page.Records = slices.DeleteFunc(page.Records, func(r kv.HistoryRecord) bool { return r.Admin == nil && r.Revision <= s.expired })
	page.Gaps = append(page.Gaps, kv.HistoryGap{Series: kv.SeriesMain, From: 2, To: s.expired, Reason: kv.GapExpired, Holder: "n2"})
	return page, err
}

func TestFollowReadsExpiredRecordsFromAnotherMember(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.write("a=1")
	f.ok(f.AddRole(f.ctx, "a"))
	f.ok(f.AddRole(f.ctx, "b"))
	expired := f.write("a=2")
	f.write("a=3")
	for want, others := range map[string][]error{
		"[2 a b 3 4] 0": {kv.ErrUnavailable, nil},
		"[a b 4] 1":     {kv.ErrUnavailable},
	} {
		h := &smallJournal{f.Client, expired, others}
		b, err := history.NewFollower(h, kv.HistoryQuery{Audit: true, Author: "alice"}, history.Position{}).Next(f.ctx)
		f.check(err)
		var got []any
		for _, e := range b.Entries {
			if e.Admin != nil {
				got = append(got, e.Admin.Target)
			} else {
				got = append(got, e.Revision)
			}
		}
		f.equal(fmt.Sprint(got, len(b.Gaps)), want)
	}
}

func FuzzPosition(f *testing.F) {
	f.Add("17-40-0-1700000000000")
	f.Add("17--4-0-0")
	f.Fuzz(func(t *testing.T, text string) {
		if p, err := history.ParsePosition(text); err == nil && (p.String() != text || strings.Contains("-"+text, "--")) {
			t.Errorf("%q was read as %v", text, p)
		}
	})
}

func TestEachJournalSelectsOneEndpoint(t *testing.T) {
	t.Parallel()
	a, b := start(t), start(t)
	b.write("a=1")
	c, err := client.New(client.Config{Endpoints: []string{a.addr, b.addr}, Timeout: time.Minute})
	a.check(err)
	defer c.Close()
	var records []int
	for ctx := range c.EachJournal(a.ctx) {
		page, err := c.Records(ctx, kv.HistoryQuery{})
		a.check(err)
		records = append(records, len(page.Records))
	}
	a.equal(records, "[0 1]")
}
