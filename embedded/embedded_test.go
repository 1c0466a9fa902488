package embedded_test

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/embedded"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/logtest"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

func TestProductionMemberIsComplete(t *testing.T) {
	t.Setenv("CONCORD_ENV", "prod")
	t.Setenv("CONCORD_NAME", "from-environment")
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(math.MaxInt64))
	p := newProgram(t, embedded.Name("from-code")).start()
	db := p.await()
	if db.Name() != "from-code" {
		t.Errorf("the member has the name %s", db.Name())
	}
	token, err := os.ReadFile(filepath.Join(p.dir, "root.token"))
	must(t, err)
	put(t, db, "v")
	p.checkStatus("/v1/keys/k", "", http.StatusUnauthorized)
	p.checkStatus("/v1/keys/k", strings.TrimSpace(string(token)), http.StatusOK)
	p.checkStatus("/ui/", "", http.StatusOK)
	if limit := debug.SetMemoryLimit(-1); limit != math.MaxInt64 {
		t.Errorf("Run has set the memory limit of the runtime to %d", limit)
	}
	must(t, p.stop())
}

func TestWorkEndsTheMember(t *testing.T) {
	t.Parallel()
	p := newProgram(t)
	// An error of work must not start a repair, even if it looks like a failure of the member.
	for _, want := range []error{nil, concord.ErrLostEntries, context.Canceled} {
		if err := embedded.Run(t.Context(), func(context.Context, *concord.Node) error { return want }, p.opts...); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestWorkCanWriteDuringTheStop(t *testing.T) {
	t.Parallel()
	p := newProgram(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	must(t, embedded.Run(ctx, func(ctx context.Context, db *concord.Node) error {
		stop()
		<-ctx.Done()
		_, err := db.Put(t.Context(), "k", "last")
		return err
	}, p.opts...))
	checkValue(t, p.start().await(), "last")
}

func TestDeadlineBeforeTheWork(t *testing.T) {
	t.Parallel()
	p := newThree(t)[0]
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	err := embedded.Run(ctx, func(context.Context, *concord.Node) error { return nil }, p.opts...)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want %v", err, context.DeadlineExceeded)
	}
}

func TestEmptyVariableIsReported(t *testing.T) {
	t.Setenv("CONCORD_JOIN_ONLY", "")
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	defer file.Close()
	p := newProgram(t, embedded.Logger(slog.New(slog.NewTextHandler(file, nil))))
	must(t, embedded.Run(t.Context(), func(context.Context, *concord.Node) error { return nil }, p.opts...))
	poll.Until(t, "the warning", func() bool {
		logged, err := os.ReadFile(file.Name())
		return err == nil && strings.Contains(string(logged), "variable=CONCORD_JOIN_ONLY")
	})
}

func TestInvalidSettings(t *testing.T) {
	for want, tc := range map[string]struct {
		option   embedded.Option
		variable string
	}{
		"empty value for the setting cluster": {option: embedded.Cluster("")},
		"requires a cluster secret":           {option: embedded.Cluster("app")},
		"neither --cluster nor --peers":       {option: embedded.Secret(concord.NewSecret())},
		"--leave-on-stop requires --cluster":  {option: embedded.Set("leave-on-stop", "true")},
		"The name of the setting is data-dir": {option: embedded.Set("DataDir", "d")},
		"the setting election-timeout":        {option: embedded.Set("election-timeout", "soon")},
		"CONCORD_CLUSTER is empty":            {option: embedded.Name("a"), variable: "CONCORD_CLUSTER="},
		"variable CONCORD_CLUSTR":             {option: embedded.Name("a"), variable: "CONCORD_CLUSTR=app"},
	} {
		t.Run(want, func(t *testing.T) {
			if name, value, ok := strings.Cut(tc.variable, "="); ok {
				t.Setenv(name, value)
			}
			err := embedded.Run(t.Context(), func(context.Context, *concord.Node) error { return nil }, newProgram(t, tc.option).opts...)
			if kv.CodeOf(err) != kv.InvalidArgument || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestRestore(t *testing.T) {
	t.Parallel()
	p := newProgram(t).start()
	db := p.await()
	put(t, db, "saved")
	file, err := os.Create(filepath.Join(t.TempDir(), "backup"))
	must(t, err)
	must(t, errors.Join(db.Backup(t.Context(), file), file.Close()))
	put(t, db, "later")
	must(t, p.stop())
	from := embedded.Backup{Location: file.Name()}
	if _, err := embedded.Restore(t.Context(), from, p.opts...); err == nil {
		t.Fatal("Restore has replaced existing data")
	}
	must(t, os.RemoveAll(p.dir))
	restored, err := embedded.Restore(t.Context(), from, p.opts...)
	if err != nil || restored.Status.Keys != 1 || restored.Dir != p.dir {
		t.Fatalf("got %+v, %v", restored, err)
	}
	checkValue(t, p.start().await(), "saved")
}

// The backups have a relative path, and the program changes its working directory.
func TestRestoreOfScheduledBackups(t *testing.T) {
	need.Long(t)
	first := t.TempDir()
	t.Chdir(first)
	must(t, os.Mkdir("backups", 0o700))
	p := newProgram(t, embedded.Set("backup-to", "backups"), embedded.Set("backup-interval", "1s")).start()
	db := p.await()
	t.Chdir(t.TempDir())
	put(t, db, "saved")
	next := newProgram(t)
	poll.Until(t, "a backup with the key", func() bool {
		must(t, os.RemoveAll(next.dir))
		from := embedded.Backup{Location: filepath.Join(first, "backups"), At: time.Now(), NewestAccess: true}
		restored, err := embedded.Restore(t.Context(), from, next.opts...)
		return err == nil && restored.Status.Keys == 1
	})
	checkValue(t, next.start().await(), "saved")
}

func TestRecover(t *testing.T) {
	need.Long(t)
	t.Parallel()
	all, nodes := startThree(t)
	put(t, nodes[0], "old")
	must(t, all[0].stop())
	put(t, nodes[1], "new")
	if _, err := embedded.Recover(t.Context(), all[0].opts...); kv.CodeOf(err) != kv.FailedPrecondition {
		t.Fatalf("recovery beside a running cluster: %v", err)
	}
	if err := all[1].stop(); !errors.Is(err, concord.ErrMajorityLost) {
		t.Errorf("second stop: %v", err)
	}
	_ = all[2].stop() // it may not have noticed yet that it is the last one
	type step = func(context.Context, ...embedded.Option) (embedded.Recovery, error)
	for _, recovery := range []step{embedded.PreviewRecovery, embedded.Recover} {
		if r, err := recovery(t.Context(), all[1].opts...); err != nil || len(r.Removed) != 2 || r.Status.Keys != 1 {
			t.Fatalf("got %+v, %v", r, err)
		}
	}
	checkValue(t, all[1].start().await(), "new")
}

func TestOldCopyOfTheDirectoryIsRepaired(t *testing.T) {
	need.Long(t)
	t.Parallel()
	all, nodes := startThree(t)
	p, old := all[0], filepath.Join(t.TempDir(), "old")
	must(t, p.stop())
	must(t, os.CopyFS(old, os.DirFS(p.dir)))
	put(t, p.start().await(), "new")
	must(t, errors.Join(p.stop(), os.RemoveAll(p.dir), os.Rename(old, p.dir)))
	checkValue(t, nodes[1], "new")
	checkValue(t, p.start().await(), "new")
}

func TestLeaveEndsRun(t *testing.T) {
	need.Long(t)
	t.Parallel()
	all, nodes := startThree(t)
	must(t, nodes[0].Leave(t.Context()))
	must(t, <-all[0].result)
}

func TestAllCopiesLeaveAndReturn(t *testing.T) {
	need.Long(t)
	t.Parallel()
	all, nodes := startThree(t, embedded.Set("leave-on-stop", "true"), embedded.Set("env", "prod"))
	put(t, nodes[0], "kept")
	var stops sync.WaitGroup
	for _, p := range all {
		stops.Go(func() {
			if err := p.stop(); err != nil {
				t.Error(err)
			}
		})
	}
	stops.Wait()
	for _, p := range all {
		p.start()
	}
	for _, p := range all {
		checkValue(t, p.await(), "kept")
	}
}

func TestBlockedLoggerStopsNothing(t *testing.T) {
	t.Parallel()
	p := newProgram(t, embedded.Logger(logtest.Blocked(t)), embedded.Set("env", "prod")).start()
	put(t, p.await(), "v")
	must(t, p.stop())
}

func TestFailureDuringTheStopIsReported(t *testing.T) {
	t.Parallel()
	var broken atomic.Bool
	disk := &vfs.Mem{Hook: func(vfs.Op) error {
		if broken.Swap(false) {
			return syscall.EIO
		}
		return nil
	}}
	ctx, stop := context.WithCancel(testhooks.NewContext(t.Context(), &testhooks.Environment{Files: disk}))
	defer stop()
	err := embedded.Run(ctx, func(_ context.Context, db *concord.Node) (err error) {
		stop()
		put(t, db, "stored")
		for err == nil {
			broken.Store(true)
			_, err = db.Put(t.Context(), "k", "last")
		}
		return err
	}, newProgram(t).opts...)
	if !errors.Is(err, syscall.EIO) {
		t.Errorf("got %v, want the error of the disk", err)
	}
}

// A new copy may form a cluster alone, and the copy with the data is stopped.
func TestNoSecondClusterBesideACopyThatHasLeft(t *testing.T) {
	need.Long(t)
	t.Parallel()
	t.Run("ordinary start", func(t *testing.T) { testCopyThatHasLeft(t) })
	t.Run("rejoin", func(t *testing.T) { testCopyThatHasLeft(t, embedded.Set("rejoin", "true")) })
}

func testCopyThatHasLeft(t *testing.T, atRestart ...embedded.Option) {
	t.Parallel()
	all := newThree(t, embedded.Set("leave-on-stop", "true"))
	last, left, fresh := all[0], all[1], all[2]
	last.opts = append(last.opts, embedded.Set("bootstrap-expect", "1"))
	left.opts = append(left.opts, embedded.Set("join-only", "true"))
	fresh.opts = append(fresh.opts, embedded.Set("bootstrap-expect", "1"))
	put(t, last.start().await(), "kept")
	left.start().await()
	must(t, errors.Join(left.stop(), last.stop()))
	if r, err := embedded.PreviewRecovery(t.Context(), left.opts...); err != nil || !r.Left {
		t.Errorf("preview: %+v, %v", r, err)
	}
	left.opts = append(left.opts, atRestart...)
	left.start()
	left.awaitReason("waiting for a member of the existing cluster")
	fresh.start()
	fresh.awaitReason("waits to join it again")
	last.start()
	for _, p := range all {
		checkValue(t, p.await(), "kept")
	}
}
