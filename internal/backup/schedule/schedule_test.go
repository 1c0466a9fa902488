package schedule

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
)

func TestRestoreBeforeDeletion(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		//lint:ignore SA1019 most users have such a key
		key, err := age.GenerateX25519Identity()
		must(t, err)
		f.cfg.Recipients = archive.Recipients{key.Recipient()}
		f.run(0)
		f.await()
		ctx, node := t.Context(), f.leader()
		lease, err := node.Grant(ctx, kv.Grant{TTL: time.Hour})
		must(t, err)
		large := strings.Repeat("large value ", 300_000)
		f.put("secret", large, kv.WithLease(lease.ID))
		_, err = node.AddUser(ctx, kv.NewUser{Name: "ann", NoPassword: true})
		must(t, err)
		settings := node.Settings()
		settings.LeaderReads = !settings.LeaderReads
		must(t, node.ChangeSettings(ctx, func(s *concord.Settings) { *s = settings }))
		before := f.await()
		_, err = node.Revoke(ctx, lease.ID)
		must(t, err)
		f.await()

		if err := f.verify(); !errors.Is(err, archive.ErrNoIdentity) {
			t.Fatalf("verification without the key: got %v, want %v", err, archive.ErrNoIdentity)
		}
		f.keys = archive.Identities{key}
		must(t, f.verify())
		restored := f.restore(before)
		if got, err := restored.Get(ctx, "secret", kv.Strong); string(got.Value) != large || got.Lease != lease.ID {
			t.Errorf("before the deletion: got %d bytes, lease %v and the error %v, want the value and its lease", len(got.Value), got.Lease, err)
		}
		if users := restored.Figures().Access.Users; users != 1 || restored.Settings() != settings {
			t.Errorf("got %d users and the settings %+v, want 1 and %+v", users, restored.Settings(), settings)
		}
		if _, err := f.restore(time.Time{}).Get(ctx, "secret", kv.Strong); !errors.Is(err, kv.ErrKeyNotFound) {
			t.Errorf("newest state: got %v, want %v", err, kv.ErrKeyNotFound)
		}
	})
}

// TestOutageAndNewLeader kills the leader while the destination is down. Its successor uploads the
// missing entries with their times, and needs no full backup.
func TestOutageAndNewLeader(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.run(0, 1, 2)
		f.await()
		f.store.down.Store(true)
		old, first := f.Leader(), f.put("a", "1")
		for i := range 3 {
			f.until("each member reports the cause", func() bool { return strings.Contains(f.status(i).Problem, "the destination is down") })
		}
		time.Sleep(10 * f.cfg.tick()) // followers record the state
		during := time.Now()
		f.put("a", "2")
		f.Kill(old)
		f.stop[old]()
		last := f.put("a", "3")
		f.store.down.Store(false)
		f.await()

		f.checkRevision(time.Time{}, last)
		f.checkRevision(during, first)
		must(t, f.verify())
		if periods, afterGap := f.series().Periods(); len(periods) != 1 || periods[0].Fulls != 1 || len(afterGap) > 0 {
			t.Errorf("got the periods %+v and after a gap %v, want one period with one full backup", periods, afterGap)
		}
		for _, i := range []int{(old + 1) % 3, (old + 2) % 3} {
			f.until("the status has both ages and no problem", func() bool {
				s := f.status(i)
				return s.Problem == "" && s.UploadAgeMillis >= 0 && s.VerifiedAgeMillis > s.UploadAgeMillis
			})
		}
	})
}

// TestUnknownTimes compares an idle time with a time whose changes the member has not recorded.
func TestUnknownTimes(t *testing.T) {
	const pause = 2100 * time.Millisecond // longer than the normal precision
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprint("restart=", restart), func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				f.run(0)
				f.await()
				first := f.put("a", "1")
				f.await()
				if restart {
					f.stop[0]()
					f.put("a", "2")
				}
				time.Sleep(pause)
				at := time.Now()
				time.Sleep(10 * f.cfg.tick())
				last := f.put("a", "3")
				if restart {
					f.run(0)
				}
				f.await()

				b, err := f.reader().Rebuild(t.Context(), at)
				must(t, err)
				defer b.Close()
				if got := b.Status().Revision; got != first || b.UnknownUntil.IsZero() == restart {
					t.Fatalf("got revision %d and unknown times until %v, want %d and unknown times only after a restart", got, b.UnknownUntil, first)
				}
				if restart {
					f.checkRevision(b.UnknownUntil, last)
				}
				must(t, f.verify())
			})
		})
	}
}

// TestHangingDestination checks that the member writes and removes its log although an upload
// waits.
// forgetfulMember keeps no entries for their upload, like a member whose disk is full.
type forgetfulMember struct{ Member }

func (forgetfulMember) KeepLogFrom(uint64) {}

func TestHangingDestination(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.wrap = func(m Member) Member { return forgetfulMember{m} }
		f.run(0)
		f.await()
		first := f.put("a", "1")
		end := f.await()
		f.store.hangs.Store(true)
		f.put("a", "2")
		f.until("an upload waits", func() bool { return f.store.waiting.Load() > 0 })
		time.Sleep(2 * time.Second) // the length of the gap
		var last kv.Revision
		f.until("the member removes the entries", func() bool {
			last = f.put("a", "3")
			must(t, f.leader().Backup(t.Context(), io.Discard))
			return uint64(f.leader().Figures().Log.First) > f.series().Newest().Last+1
		})
		f.store.hangs.Store(false)
		f.await()

		f.checkRevision(time.Time{}, last)
		f.checkRevision(end, first)
		_, err := f.revisionAt(end.Add(1500 * time.Millisecond))
		if limit, ok := errors.AsType[*series.LimitError](err); !ok || !limit.Last.Equal(end) {
			t.Errorf("time in the gap: got %v, want an error with the last time %v", err, end)
		}
	})
}

func TestChangedObjectIsNotVerified(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.store.changes.Store(true)
		f.run(0)
		f.until("the member reports the difference", func() bool { return strings.Contains(f.status(0).Problem, "other data") })
		if _, ok := f.series().NewestVerified(); ok || f.status(0).VerifiedAgeMillis >= 0 {
			t.Error("got a verified backup, want none")
		}
		last := f.put("a", "1")
		f.store.changes.Store(false)
		f.await()
		f.checkRevision(time.Time{}, last)
	})
}

func TestIdleCluster(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.cfg.UploadInterval = 50 * time.Millisecond
		f.run(0)
		f.await()
		last := f.put("a", "1")
		end := f.await()
		count := len(f.series().Logs)
		f.until("the next upload", func() bool { return len(f.series().Logs) > count })
		if o := f.series().Logs[count]; o.To.Sub(end) < f.cfg.idleInterval() || o.Size > 200 {
			t.Errorf("got an upload of %d bytes after %v, want at most 200 bytes after %v", o.Size, o.To.Sub(end), f.cfg.idleInterval())
		}
		f.checkRevision(time.Time{}, last)
	})
}

func TestLastUploadBeforeStop(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.cfg.UploadInterval = 5 * time.Second
		f.run(0)
		f.until("a verified backup", func() bool { return f.status(0).VerifiedAgeMillis >= 0 })
		last := f.put("a", "1")
		f.stop[0]()
		f.checkRevision(time.Time{}, last)
	})
}

// TestRestoredClusterKeepsProductionBackups runs a restored cluster with the same destination and
// the shortest retention.
func TestRestoredClusterKeepsProductionBackups(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.run(0)
		f.await()
		last := f.put("a", "1")
		f.await()
		f.stop[0]()
		production := f.series()

		node, cfg := f.restore(time.Time{}), f.cfg
		cfg.Store, cfg.Interval, cfg.Retention = f.store, 100*time.Millisecond, &series.Retention{}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() {
			defer cancel()
			for seen := map[string]bool{}; ctx.Err() == nil; time.Sleep(time.Millisecond) {
				b, _ := series.List(ctx, f.store, node.Status().Cluster)
				if s := b.Latest(); len(s.Fulls) == 1 { // the older backups are deleted
					seen[s.Fulls[0].Name()] = true
					if len(seen) == 3 {
						return
					}
				}
			}
		}()
		Run(ctx, member.Of(node).Backups(), cfg)
		if got := f.series(); !slices.Equal(got.Fulls, production.Fulls) || !slices.Equal(got.Logs, production.Logs) {
			t.Errorf("got the objects %+v, want %+v", got, production)
		}
		f.checkRevision(time.Time{}, last)
	})
}

func TestDestinationLosesItsObjects(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.run(0)
		f.await()
		f.store.down.Store(true)
		last := f.put("a", "1")
		f.until("the outage", func() bool { return f.status(0).Problem != "" })
		must(t, os.RemoveAll(f.store.String()))
		f.store.down.Store(false)
		f.await()
		f.checkRevision(time.Time{}, last)
	})
}

// TestDamage changes, truncates and deletes each object. A restore must return the newest state, or
// name the last time that it can restore.
func TestDamage(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.run(0)
		revisions := map[uint64]kv.Revision{} // at the end of each object
		for i := range 5 {
			if i == 3 { // a second full backup
				f.stop[0]()
				f.cfg.Interval = time.Since(f.series().Fulls[0].To)
				f.run(0)
				f.until("a second full backup", func() bool { return len(f.series().Fulls) > 1 && f.series().Fulls[1].Verified })
				f.stop[0]()
				f.cfg.Interval = time.Hour
				f.run(0)
			}
			if i > 0 {
				f.put("a", fmt.Sprint(i))
			}
			f.await()
			revisions[f.series().Newest().Last] = f.leader().Status().Revision
		}
		f.stop[0]()
		must(t, f.verify())
		s, newest := f.series(), f.leader().Status().Revision
		base, _ := s.NewestVerified()
		for _, o := range slices.Concat(s.Fulls, s.Logs) {
			good := f.content(o)
			changed := bytes.Clone(good)
			changed[len(good)/2] ^= 4
			for name, data := range map[string][]byte{"changed": changed, "truncated": good[:len(good)-1], "empty": {}, "deleted": nil} {
				must(t, os.WriteFile(f.path(o), data, 0o600))
				if data == nil {
					must(t, os.Remove(f.path(o)))
				}
				damage := f.verify()
				if data != nil && o.First <= o.Last && (damage == nil || !strings.Contains(damage.Error(), o.Name()+" is damaged")) {
					t.Errorf("verification with %s %s: got %v, want an error with its name", o.Name(), name, damage)
				}
				got, err := f.revisionAt(time.Time{})
				if limit, ok := errors.AsType[*series.LimitError](damage); ok && err == nil {
					f.checkRevision(limit.Last, got) // the verification names the state that a restore returns
				}
				limit, limited := errors.AsType[*series.LimitError](err)
				switch needed := !o.Full && o.Last > base.Last; {
				case o == s.Newest() && data == nil: // nothing shows that it existed
				case needed && limited:
					f.checkRevision(limit.Last, revisions[o.First-1])
				case needed || got != newest:
					t.Errorf("restore with %s %s: got revision %d and the error %v", o.Name(), name, got, err)
				}
			}
			must(t, os.WriteFile(f.path(o), good, 0o600))
		}
	})
}

// wrongHash is a member whose state differs from the result of its log.
type wrongHash struct{ Member }

func (m wrongHash) StateHash(ctx context.Context) (index, hash uint64, err error) {
	index, hash, err = m.Member.StateHash(ctx)
	return index, hash + 1, err
}

func TestStateHashIsCompared(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.wrap = func(m Member) Member { return wrongHash{m} }
		f.run(0)
		f.await()
		f.put("a", "1")
		f.await()
		_, err := f.revisionAt(time.Time{})
		for _, err := range []error{err, f.verify()} {
			if err == nil || !strings.Contains(err.Error(), "but the cluster had the hash") {
				t.Errorf("got %v, want an error about the hash", err)
			}
		}
	})
}

func TestMarksAreBounded(t *testing.T) {
	var l markList
	start := time.UnixMilli(1e12)
	var last series.Mark
	for i := range 7 * 24 * 3600 {
		last = l.add(series.Mark{Index: uint64(i + 1), Time: start.Add(time.Duration(i) * time.Second)})
	}
	marks := l.between(0, last)
	for i := 1; i < len(marks); i++ {
		if gap := marks[i].Time.Sub(marks[i-1].Time); gap <= 0 || gap > time.Minute || len(marks) > series.MaxMarks {
			t.Fatalf("after one week: got %d marks and %v before mark %d, want at most %d and one minute", len(marks), gap, i, series.MaxMarks)
		}
	}
}

// A full backup falls due during an outage that is longer than snapshotAge.
func TestRetriesOfFullBackupKeepEntriesThatAwaitUpload(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.cfg.Interval = f.cfg.maxPause()
		f.run(0)
		f.await()
		f.store.down.Store(true)
		want := f.put("k", "during")
		time.Sleep(f.cfg.UploadInterval)
		at := time.Now()
		for i := range 30 {
			time.Sleep(f.cfg.snapshotAge() / 10)
			f.put("k", fmt.Sprint(i))
		}
		f.store.down.Store(false)
		f.await()
		f.checkRevision(at, want)
	})
}
