package history_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/kv"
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
	f := start(t)
	f.fill(10_001)
	f.write("-p/")
	_, all, _ := f.follow(history.Position{})
	f.equal(all, "[10000 1 10001]")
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
