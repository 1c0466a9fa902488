package schedule

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// faultyStore is a directory whose writes can fail.
type faultyStore struct {
	destination.Store
	t                    *testing.T
	down, hangs, changes atomic.Bool
	onlyFulls            atomic.Bool // hangs does not apply to uploads of log entries
	waiting              atomic.Int64
	writers              sync.Map // the member that has written each name
}

// memberStore is the view of one member.
type memberStore struct {
	*faultyStore
	member int
}

func (s memberStore) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	if other, _ := s.writers.LoadOrStore(name, s.member); other != s.member {
		s.t.Errorf("the members %d and %d both write %s", other, s.member, name)
	}
	hangs := func() bool { return s.hangs.Load() && (!s.onlyFulls.Load() || strings.Contains(name, "/full/")) }
	if hangs() {
		s.waiting.Add(1)
	}
	for hangs() && ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	if s.down.Load() {
		return errors.New("the destination is down")
	}
	return s.Store.Put(ctx, name, func(w io.Writer) error {
		if s.changes.Load() {
			w.Write([]byte{0})
		}
		return write(w)
	})
}

type fixture struct {
	*concordtest.Cluster
	t     *testing.T
	cfg   Config
	store *faultyStore
	keys  archive.Identities
	stop  []func()
	wrap  func(Member) Member
}

// withFixture runs a test in virtual time. The tests depend on what happens within one tick, which
// a busy machine would skip.
func withFixture(t *testing.T, members int, test func(*testing.T, *fixture)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir, err := destination.Open(t.TempDir(), destination.Options{})
		must(t, err)
		f := &fixture{Cluster: concordtest.Start(t, members), t: t, store: &faultyStore{Store: dir, t: t}, stop: make([]func(), members)}
		f.cfg = Config{Interval: time.Hour, UploadInterval: 200 * time.Millisecond, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}
		test(t, f)
	})
}

// until waits for a condition. It checks the condition only while the members wait, so it sees no
// half of a step.
func (f *fixture) until(what string, ok func() bool) {
	f.t.Helper()
	poll.Until(f.t, what, func() bool {
		synctest.Wait()
		return ok()
	})
}

// run starts the backups of some members.
func (f *fixture) run(members ...int) {
	for _, i := range members {
		ctx, cancel := context.WithCancel(context.Background())
		var group sync.WaitGroup
		cfg, host := f.cfg, Member(member.Of(f.Node(i)).Backups())
		if f.wrap != nil {
			host = f.wrap(host)
		}
		cfg.Store = memberStore{f.store, i}
		group.Go(func() { Run(ctx, host, cfg) })
		f.stop[i] = func() {
			cancel()
			group.Wait()
			time.Sleep(cfg.tick()) // a restart takes time, and the last mark can be a few milliseconds in the future
		}
		f.t.Cleanup(f.stop[i])
	}
}

func (f *fixture) leader() *concord.Node { return f.Node(f.Leader()) }

func (f *fixture) put(key, value string, opts ...kv.PutOption) kv.Revision {
	f.t.Helper()
	res, err := f.leader().Put(f.t.Context(), key, value, opts...)
	must(f.t, err)
	return res.Revision
}

func (f *fixture) series() *series.Series {
	f.t.Helper()
	return f.branches().Latest()
}

func (f *fixture) branches() series.Branches {
	f.t.Helper()
	b, err := series.List(f.t.Context(), f.store, f.leader().Status().Cluster)
	must(f.t, err)
	return b
}

// status returns the state of the backups as a member reports it.
func (f *fixture) status(i int) wire.Backups {
	f.t.Helper()
	o, err := f.Node(i).Overview(f.t.Context())
	must(f.t, err)
	if b := wire.FromOverview(&o).Backups; b != nil {
		return *b
	}
	return wire.Backups{VerifiedAgeMillis: -1}
}

// await waits until the destination can restore all writes so far, and returns a time after them.
// The leader verifies each upload by reading it back, and repeats it if the file is gone. await
// also waits for this verification, so that a test can then delete or change the file.
func (f *fixture) await() time.Time {
	f.t.Helper()
	index := uint64(f.leader().Status().Applied)
	var end series.Object
	f.until("the leader has stored all writes", func() bool {
		s := f.series()
		base, ok := s.NewestVerified()
		end, _ = s.End(base)
		stats := f.leader().Figures().Backups
		recorded := !stats.Verified.Before(base.To) && !stats.Uploaded.Before(end.To)
		return ok && recorded && end.Last >= index && time.Now().After(end.To)
	})
	return end.To
}

func (f *fixture) reader() *series.Reader {
	return &series.Reader{Store: f.store, Series: f.series(), Keys: f.keys}
}

func (f *fixture) revisionAt(at time.Time) (kv.Revision, error) {
	b, err := f.reader().Rebuild(f.t.Context(), at)
	if err != nil {
		return 0, err
	}
	defer b.Close()
	return b.Status().Revision, nil
}

func (f *fixture) checkRevision(at time.Time, want kv.Revision) {
	f.t.Helper()
	if got, err := f.revisionAt(at); got != want || err != nil {
		f.t.Fatalf("revision at %v: got %d and the error %v, want %d", at, got, err, want)
	}
}

func (f *fixture) verify() error {
	b, err := f.reader().Verify(f.t.Context())
	if err == nil {
		b.Close()
	}
	return err
}

// restore starts a new cluster with the state at a time.
func (f *fixture) restore(at time.Time) *concord.Node {
	f.t.Helper()
	dir := f.t.TempDir()
	_, err := backup.RestoreState(dir, func() (*backup.State, error) {
		b, err := f.reader().Rebuild(f.t.Context(), at)
		if err != nil {
			return nil, err
		}
		return b.State, nil
	}, backup.Plan{})
	must(f.t, err)
	node, err := concord.Open(f.t.Context(), dir)
	must(f.t, err)
	f.t.Cleanup(func() { node.Close() })
	must(f.t, node.Ready(f.t.Context()))
	return node
}

func (f *fixture) path(o series.Object) string { return filepath.Join(f.store.String(), o.Name()) }

func (f *fixture) content(o series.Object) []byte {
	f.t.Helper()
	data, err := os.ReadFile(f.path(o))
	must(f.t, err)
	return data
}
