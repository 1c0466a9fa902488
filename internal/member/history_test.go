package member

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	undo "github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

func withHistory() Option { return func(c *Config) { c.History = true } }

func succeeds[T any](t *testing.T) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func historyOf(ctx context.Context, t *testing.T, n *Node, q kv.HistoryQuery) kv.HistoryPage {
	t.Helper()
	return succeeds[kv.HistoryPage](t)(n.History().Records(ctx, q))
}

// waitPublished waits until a new member has written its version and its level, which adds a record
// to the audit.
func waitPublished(t *testing.T, n *Node) {
	t.Helper()
	poll.Until(t, "the member list has the version", func() bool { return n.Ready(t.Context()) == nil && n.isPublished(n.memberEntry()) })
}

func TestHistorySurvivesRestartAndReplacement(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		ctx, ok := t.Context(), succeeds[kv.PutResult](t)
		c := newTestCluster(t, 3, withHistory(), SnapshotEvery(16<<10))
		c.openAll()
		author := kv.Author{Interface: kv.InterfaceHTTP, Address: netip.MustParseAddr("192.0.2.1"), Name: "alice@laptop", Message: "why"}
		began := time.Now().Truncate(time.Millisecond)
		first := ok(c.nodes[1].Put(kv.WithAuthor(ctx, author), "app/a", "secret"))
		for i := range 30 {
			ok(c.nodes[i%3].Put(ctx, "app/a", strings.Repeat("x", 2000+i)))
		}
		last := ok(c.nodes[0].Put(ctx, "app/a", "last"))
		succeeds[kv.Header](t)(c.nodes[0].Compact(ctx, last.Revision))
		want := historyOf(ctx, t, c.nodes[0], kv.HistoryQuery{Key: []byte("app/a")})
		if r := want.Records[31]; r.Author != author || r.Time.Before(began) || r.Time.After(time.Now()) || len(want.Gaps) > 0 {
			t.Fatalf("first record %+v and gaps %v, want the author %+v", r, want.Gaps, author)
		}
		if got := want.Records[0].Author; got != (kv.Author{Interface: kv.InterfaceEmbedded}) {
			t.Errorf("author of an embedded put: %+v", got)
		}

		c.close(1)
		c.open(1)
		c.close(2)
		if err := os.RemoveAll(c.dirs[2]); err != nil {
			t.Fatal(err)
		}
		c.open(2, Rejoin())
		c.waitFor(func() error {
			for i, n := range c.nodes {
				got, err := n.History().Records(ctx, kv.HistoryQuery{Key: []byte("app/a")})
				if err != nil || len(got.Gaps) > 0 || !reflect.DeepEqual(got.Records, want.Records) {
					return fmt.Errorf("%s has %d records, the gaps %v and the error %v", c.name(i), len(got.Records), got.Gaps, err)
				}
			}
			return nil
		})
		c.waitVoters(0, 1, 2)
		old := kv.PastRange{Key: []byte("app/a"), Revision: first.Revision}
		if got, err := c.nodes[2].History().RangeAt(ctx, old); err != nil || len(got.KVs) != 1 || string(got.KVs[0].Value) != "secret" {
			t.Errorf("compacted revision on the new member: %+v, %v", got, err)
		}
		if _, err := c.nodes[2].Range(ctx, kv.Range{Key: old.Key, Revision: old.Revision}); !errors.Is(err, kv.ErrCompacted) {
			t.Errorf("ordinary read of a compacted revision: %v", err)
		}
		c.waitFor(func() error { // the member copies these records after those of the keys
			audit, err := c.nodes[2].History().Records(ctx, kv.HistoryQuery{Audit: true, Series: kv.SeriesAdmin, Author: "cluster"})
			removal := func(r kv.HistoryRecord) bool { return r.Admin.Action == "member remove" && r.Admin.Target == "n3" }
			if !slices.ContainsFunc(audit.Records, removal) {
				return fmt.Errorf("the audit lacks the removal of n3: %+v, %v", audit.Records, err)
			}
			return nil
		})

		c.close(2)
		var purged kv.PurgeResult
		c.waitFor(func() (err error) { // until the two members have a leader
			short, cancel := context.WithTimeout(ctx, 2*time.Second)
			defer cancel()
			if purged, err = c.nodes[0].History().Purge(short, old.Key, nil); err == nil && (len(purged.Pending) != 1 || purged.Pending[0].Name != "n3") {
				return fmt.Errorf("pending members %+v, want n3", purged.Pending)
			}
			return err
		})
		c.open(2)
		if got, err := c.nodes[2].History().RangeAt(ctx, old); err != nil || len(got.Unknown) != 1 || got.Unknown[0].Reason != kv.ValuePurged {
			t.Errorf("purged value on the member that was absent: %+v, %v", got, err)
		}
	})
}

func TestHistoryPermissions(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir(), withHistory())
	waitPublished(t, n)
	ctx, ok := t.Context(), succeeds[kv.Header](t)
	ok(n.AddUser(ctx, kv.NewUser{Name: "root", NoPassword: true}))
	ok(n.GrantRole(ctx, "root", "root"))
	ok(n.AddUser(ctx, kv.NewUser{Name: "bob", NoPassword: true}))
	ok(n.AddRole(ctx, "app"))
	ok(n.GrantPermission(ctx, "app", kv.Permission{Access: kv.ReadWriteAccess, Key: []byte("app/"), End: []byte("app0")}))
	ok(n.GrantRole(ctx, "bob", "app"))
	ok(n.EnableAuth(ctx))
	as := func(user string) context.Context {
		author := kv.Author{User: "forged", Address: netip.MustParseAddr("::1"), Message: strings.Repeat("ä", kv.MaxAuthorMessage)}
		return kv.WithAuthor(kv.WithCaller(ctx, kv.Caller{User: user, AuthRevision: n.Auth().Revision}), author)
	}
	put := func(key string) kv.Op { return kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: []byte("v")} }
	succeeds[kv.TxnResult](t)(n.Txn(as("bob"), kv.Txn{Success: []kv.Op{put("app/a")}}))
	succeeds[kv.TxnResult](t)(n.Txn(as("root"), kv.Txn{Success: []kv.Op{put("app/a"), put("hidden")}}))
	succeeds[kv.TxnResult](t)(n.Txn(as("root"), kv.Txn{Success: []kv.Op{put("hidden")}}))

	got := historyOf(as("bob"), t, n, kv.HistoryQuery{}).Records
	if len(got) != 2 || len(got[0].Changes) != 1 || got[0].Total != 2 || got[0].Author.User != "root" || got[0].Author.Address.IsValid() ||
		got[0].Author.Message != strings.Repeat("ä", kv.MaxAuthorMessage/2) {
		t.Errorf("records for bob: %+v", got)
	}
	if own := historyOf(as("bob"), t, n, kv.HistoryQuery{Own: true}).Records; len(own) != 1 || own[0].Revision != 2 {
		t.Errorf("own records of bob: %+v", own)
	}
	if got := historyOf(as("bob"), t, n, kv.HistoryQuery{Author: "::1"}).Records; len(got) > 0 {
		t.Errorf("bob can search for addresses: %+v", got)
	}
	var audit []string
	for _, r := range historyOf(as("root"), t, n, kv.HistoryQuery{Audit: true, Limit: 6}).Records {
		if r.Admin != nil {
			audit = append(audit, fmt.Sprint(r.Admin.Action, ";", r.Admin.Target, ";", r.Admin.Details))
		} else {
			audit = append(audit, fmt.Sprintf("%s %s %v %q", r.Changes[0].Key, r.Author.User, r.Author.Address, r.Changes[0].New.Value))
		}
	}
	want := []string{`hidden root ::1 ""`, `app/a root ::1 ""`, `app/a bob ::1 ""`, "auth enable;;", `user grant;bob;role "app"`, `role grant;app;readwrite prefix "app/"`}
	if !slices.Equal(audit, want) {
		t.Errorf("audit %q, want %q", audit, want)
	}

	ok(n.DeleteUser(ctx, "bob"))
	ok(n.AddUser(ctx, kv.NewUser{Name: "bob", NoPassword: true}))
	ok(n.GrantRole(ctx, "bob", "app"))
	if own := historyOf(as("bob"), t, n, kv.HistoryQuery{Own: true}).Records; len(own) > 0 {
		t.Errorf("a new user with the name bob owns %+v", own)
	}
	checkHistoryDenied(t, n, as)
}

func checkHistoryDenied(t *testing.T, n *Node, as func(user string) context.Context) {
	t.Helper()
	h := n.History()
	failure := func(_ any, err error) error { return err }
	for user, want := range map[string]error{"bob": kv.ErrPermissionDenied, "": kv.ErrUserEmpty} {
		for name, err := range map[string]error{
			"key":      failure(h.Records(as(user), kv.HistoryQuery{Key: []byte("hidden")})),
			"range":    failure(h.Records(as(user), kv.HistoryQuery{Key: []byte("app/"), End: []byte("z")})),
			"audit":    failure(h.Records(as(user), kv.HistoryQuery{Audit: true})),
			"old keys": failure(h.RangeAt(as(user), kv.PastRange{Key: []byte("hidden"), Revision: 3})),
			"purge":    failure(h.Purge(as(user), []byte("app/a"), nil)),
			"settings": h.ChangeHistory(as(user), kv.HistoryChange{Enabled: new(false)}),
		} {
			if !errors.Is(err, want) {
				t.Errorf("%s as %q: %v, want %v", name, user, err, want)
			}
		}
	}
	for name, err := range map[string]error{
		"all keys": failure(h.Records(as(""), kv.HistoryQuery{})),
		"time":     failure(h.RevisionAtTime(as(""), time.Now())),
		"status":   failure(h.HistoryStatus(as(""))),
	} {
		if !errors.Is(err, kv.ErrUserEmpty) {
			t.Errorf("%s without a user: %v", name, err)
		}
	}
}

func TestHistoryIsOffUntilEnabled(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	if err := open(t, dir).Close(); err != nil {
		t.Fatal(err)
	}
	n := open(t, dir, withHistory()) // the cluster exists already
	h := n.History()
	_, recordsErr := h.Records(ctx, kv.HistoryQuery{})
	_, purgeErr := h.Purge(ctx, []byte("a"), nil)
	for _, err := range []error{recordsErr, purgeErr} {
		if !errors.Is(err, kv.ErrHistoryDisabled) {
			t.Errorf("got %v, want %v", err, kv.ErrHistoryDisabled)
		}
	}
	err := h.ChangeHistory(ctx, kv.HistoryChange{Enabled: new(true), MaxBytes: new(int64(1))})
	if enabled := n.machine.History().Enabled; kv.CodeOf(err) != kv.InvalidArgument || enabled {
		t.Errorf("invalid settings: error %v and history %t", err, enabled)
	}
	waitPublished(t, n)
	if err := h.ChangeHistory(ctx, kv.HistoryChange{Enabled: new(true), AddExclude: []string{"b", "a", "b"}}); err != nil {
		t.Fatal(err)
	}
	status := succeeds[kv.HistoryStatus](t)(h.HistoryStatus(ctx))
	want := kv.HistorySettings{Enabled: true, MaxAge: kv.DefaultHistoryAge, MaxBytes: kv.DefaultHistoryBytes, Exclude: []string{"a", "b"}}
	if !reflect.DeepEqual(status.HistorySettings, want) || status.Started.IsZero() {
		t.Errorf("status %+v, want %+v", status, want)
	}
	succeeds[kv.PutResult](t)(n.Put(ctx, "temporary", "", kv.WithTTL(time.Millisecond)))
	for batch, err := range n.Watch(ctx, kv.WatchRequest{Key: []byte("temporary"), Start: 2, NoPut: true}) {
		if err != nil || len(batch.Events) > 0 {
			break
		}
	}
	if r := historyOf(ctx, t, n, kv.HistoryQuery{}).Records[0]; r.Author.Interface != kv.InterfaceCluster || r.Changes[0].New != nil {
		t.Errorf("record of the expiry: %+v", r)
	}
	if err := h.ChangeHistory(ctx, kv.HistoryChange{Enabled: new(false)}); err != nil {
		t.Fatal(err)
	}
	(&testCluster{t: t}).waitFor(func() error {
		if files, _ := os.ReadDir(filepath.Join(dir, "history")); len(files) != 1 || files[0].Name() != "disabled.json" {
			return fmt.Errorf("%d files remain after history was disabled", len(files))
		}
		return nil
	})
}

func TestNewClusterNeedsAllMembersForHistory(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 2, fastElections(), withHistory(), func(c *Config) {
			if c.Name == "n2" {
				c.History = false
			}
		})
		c.openAll()
		for _, n := range c.nodes {
			if n.machine.History().Enabled || n.machine.ClusterLevel() != FeatureLevel {
				t.Errorf("%s has history or the level %d, want the newest level without history", n.Name(), n.machine.ClusterLevel())
			}
		}
	})
}

func TestHistoryAfterRecoveryAndRestore(t *testing.T) {
	t.Parallel()
	ctx, dir, ok := t.Context(), t.TempDir(), succeeds[kv.PutResult](t)
	n := open(t, dir, withHistory())
	var saved bytes.Buffer
	err := n.Backup(ctx, &saved) // first, because it writes a snapshot, and the recovery must find the put in the log
	ok(n.Put(ctx, "a", "1"))
	if err := errors.Join(err, n.Close(), os.RemoveAll(filepath.Join(dir, "history"))); err != nil {
		t.Fatal(err)
	}
	succeeds[backup.Recovered](t)(backup.Recover(dir, time.Now()))
	restored := filepath.Join(t.TempDir(), "data")
	if _, err := backup.Restore(restored, &saved, backup.Plan{Now: time.Now()}); err != nil {
		t.Fatal(err)
	}
	for dir, records := range map[string]int{dir: 2, restored: 1} {
		n := open(t, dir)
		ok(n.Put(ctx, "a", "2"))
		page := historyOf(ctx, t, n, kv.HistoryQuery{})
		if len(page.Records) != records || string(page.Records[0].Changes[0].New.Value) != "2" || len(page.Gaps) != 2-records ||
			records == 1 && page.Gaps[0].Reason != kv.GapDisabled {
			t.Errorf("records %+v and gaps %v, want %d records", page.Records, page.Gaps, records)
		}
	}
}

// A member that was behind does not know what the others have written.
func TestSkippedRevisionsAreAGap(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		ctx, ok := t.Context(), succeeds[kv.PutResult](t)
		c := newTestCluster(t, 3, withHistory())
		c.openAll()
		key := []byte("password")
		known := ok(c.nodes[0].Put(ctx, string(key), "old")).Revision
		var saved bytes.Buffer
		if err := c.nodes[0].Backup(ctx, &saved); err != nil {
			t.Fatal(err)
		}
		c.close(0)
		time.Sleep(2 * time.Millisecond) // the resolution of the recorded times
		lost := ok(c.nodes[1].Put(ctx, string(key), "lost")).Revision
		lostAt := time.Now()
		followed := succeeds[undo.Batch](t)(undo.NewFollower(c.nodes[1].History(), kv.HistoryQuery{}, undo.Position{}).Next(ctx)).Position
		c.close(1)
		c.close(2)
		time.Sleep(2 * time.Millisecond)
		recoveredAt := time.Now()
		next := succeeds[backup.Recovered](t)(backup.Recover(c.dirs[0], recoveredAt)).Status.Revision
		restored := filepath.Join(t.TempDir(), "data")
		succeeds[backup.Restored](t)(backup.Restore(restored, &saved, backup.Plan{Bump: 1000}))

		recovered := open(t, c.dirs[0]).History()
		for reason, h := range map[kv.GapReason]kv.History{kv.GapLost: recovered, kv.GapDisabled: open(t, restored).History()} {
			got, err := h.RangeAt(ctx, kv.PastRange{Key: key, Revision: lost})
			if err != nil || len(got.KVs) > 0 || len(got.Unknown) != 1 || len(got.Gaps) != 1 || got.Gaps[0].Reason != reason {
				t.Errorf("%v: lost revision: %+v, %v", reason, got, err)
			}
			follower, reported := undo.NewFollower(h, kv.HistoryQuery{}, followed), []kv.HistoryGap(nil)
			for more := true; more; {
				b := succeeds[undo.Batch](t)(follower.Next(ctx))
				reported, more = append(reported, b.Gaps...), b.More
			}
			if len(reported) != 1 || reported[0].Reason != reason {
				t.Errorf("%v: a follower from before reports the gaps %v", reason, reported)
			}
			if rev, err := h.RevisionAtTime(ctx, lostAt); !errors.Is(err, kv.ErrHistoryGap) {
				t.Errorf("%v: time of the lost revision: %d, %v", reason, rev, err)
			}
			if page, err := h.Records(ctx, kv.HistoryQuery{Revisions: []kv.Revision{lost}}); err != nil || len(page.Gaps) != 1 {
				t.Errorf("%v: record of the lost revision: %+v, %v", reason, page, err)
			}
		}
		for _, rev := range []kv.Revision{known, next} {
			if got, err := recovered.RangeAt(ctx, kv.PastRange{Key: key, Revision: rev}); err != nil || len(got.KVs) != 1 || len(got.Gaps) > 0 {
				t.Errorf("revision %d: %+v, %v", rev, got, err)
			}
		}
		if rev, err := recovered.RevisionAtTime(ctx, time.Now()); err != nil || rev != next {
			t.Errorf("current revision %d, %v; want %d", rev, err, next)
		}
		audit := succeeds[kv.HistoryPage](t)(recovered.Records(ctx, kv.HistoryQuery{Audit: true, Series: kv.SeriesAdmin, Author: "cluster"}))
		if !slices.ContainsFunc(audit.Records, func(r kv.HistoryRecord) bool {
			return r.Admin.Action == "member remove" && r.Time.UnixMilli() == recoveredAt.UnixMilli()
		}) {
			t.Errorf("the audit lacks the removals at %v: %+v", recoveredAt, audit.Records)
		}
	})
}

// Without new revisions, the gap of a recovery has only a period.
func TestRecoveryThatKeepsRevisionIsAGap(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		ctx, ok := t.Context(), succeeds[kv.PutResult](t)
		c := newTestCluster(t, 2, withHistory())
		c.openAll()
		known := ok(c.nodes[0].Put(ctx, "a", "old")).Revision
		c.close(1)
		c.close(0)
		succeeds[backup.Recovered](t)(backup.Recover(c.dirs[0], time.Time{}))
		n := open(t, c.dirs[0])
		gaps := historyOf(ctx, t, n, kv.HistoryQuery{Key: []byte("a")}).Gaps
		if len(gaps) != 1 || gaps[0].Reason != kv.GapLost || gaps[0].From != known+1 || gaps[0].To != known ||
			!strings.HasPrefix(gaps[0].String(), "any changes after revision 2 ") {
			t.Errorf("gaps %+v, want one after revision %d", gaps, known)
		}
		store := undo.Join(n, n.History())
		if _, err := undo.PlanUndo(ctx, store, undo.UndoRequest{}); !errors.Is(err, kv.ErrHistoryGap) {
			t.Errorf("undo of the last change, which can be lost: %v", err)
		}
		next := ok(n.Put(ctx, "a", "new")).Revision
		for _, r := range []undo.UndoRequest{{}, {Revisions: []kv.Revision{known, next}}, {Key: []byte("a"), To: known}} {
			if plan, err := undo.PlanUndo(ctx, store, r); err != nil || len(plan.Gaps) > 0 || len(plan.Changes) != 1 {
				t.Errorf("undo %+v: %+v, %v", r, plan, err)
			}
		}
	})
}

func TestRemovalKeepsLastCopyOfHistory(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		ctx, ok := t.Context(), succeeds[kv.PutResult](t)
		c := newTestCluster(t, 2, fastElections(), withHistory())
		c.openAll()
		succeeds[kv.Header](t)(c.nodes[1].Compact(ctx, ok(c.nodes[1].Put(ctx, "a", "1")).Revision))
		if err := c.nodes[1].Backup(ctx, io.Discard); err != nil { // writes a snapshot, so that no replay restores the journal
			t.Fatal(err)
		}
		historyOf(ctx, t, c.nodes[0], kv.HistoryQuery{})
		c.close(1)
		// The second member loses its journal, and cannot copy the file of the first.
		file, aside := succeeds[[]string](t)(filepath.Glob(filepath.Join(c.dirs[0], "history", "main-*")))[0], filepath.Join(c.dirs[0], "aside")
		if err := errors.Join(os.Rename(file, aside), os.RemoveAll(filepath.Join(c.dirs[1], "history"))); err != nil {
			t.Fatal(err)
		}
		c.open(1)
		c.waitFor(func() error { return c.nodes[1].path.Barrier(ctx, kv.Strong) })
		for _, n := range c.nodes {
			var err error
			poll.Until(t, "a result before the deadline", func() bool {
				short, cancel := context.WithTimeout(ctx, time.Second) // a member that responds later counts as stopped
				defer cancel()
				err = n.RemoveMember(short, c.nodes[0].id)
				return !errors.Is(err, context.DeadlineExceeded)
			})
			if kv.CodeOf(err) != kv.FailedPrecondition || !strings.Contains(err.Error(), "history") {
				t.Fatalf("%s removes the only copy: %v", n.Name(), err)
			}
		}
		if err := os.Rename(aside, file); err != nil {
			t.Fatal(err)
		}
		c.waitFor(func() error { return kv.Retire(ctx, c.nodes[1], c.nodes[0].id) })
		if page := historyOf(ctx, t, c.nodes[1], kv.HistoryQuery{}); len(page.Records) != 1 || len(page.Gaps) > 0 {
			t.Errorf("records %+v and gaps %v after the removal", page.Records, page.Gaps)
		}
	})
}
