package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// teams is a member with little memory and a small journal. The team greedy has the prefix b/, a
// quota and limits.
type teams struct {
	*testing.T
	root, quiet, greedy *client.Client
}

func (f *teams) must(results ...any) {
	f.Helper()
	if err := results[len(results)-1]; err != nil {
		f.Fatal(err)
	}
}

func startTeams(t *testing.T) *teams {
	f, ctx, dir := &teams{T: t}, t.Context(), t.TempDir()
	addr, err := cluster.StartFor(t, exec.Command("concord", "serve", "--env", "prod", "--data-dir", dir,
		"--client-addr", "127.0.0.1:0", "--dns-addr", "off", "--memory-limit", "128MiB")).WaitFor(clientAddrPattern)
	f.must(err)
	connect := func(token string) *client.Client {
		c, err := client.New(client.Config{Endpoints: []string{addr}, Token: strings.TrimSpace(token), Timeout: time.Minute})
		f.must(err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	var token []byte
	poll.Until(t, "the member has written its token", func() bool {
		token, err = os.ReadFile(filepath.Join(dir, "root.token"))
		return err == nil
	})
	f.root = connect(string(token))
	poll.Until(t, "the member has enabled authentication", func() bool {
		_, err := f.root.Put(ctx, "ready", "")
		return err == nil
	})
	team := func(name string) *client.Client {
		secret := kv.NewSecretToken()
		id, _ := kv.ParseSecretToken(secret)
		own := kv.Permission{Access: kv.ReadWriteAccess, Key: []byte(name + "/"), End: []byte(name + "0")}
		f.must(f.root.CreateToken(ctx, kv.NewAccessToken{ID: id, Name: name, Permissions: []kv.Permission{own}}))
		return connect(secret)
	}
	f.quiet, f.greedy = team("a"), team("b")
	f.must(f.root.ChangeHistory(ctx, kv.HistoryChange{Enabled: new(true), MaxBytes: new(int64(8 << 20))}))
	f.must(f.root.SetQuota(ctx, kv.QuotaChange{Prefix: "b/", MaxBytes: new(int64(2 << 20))}))
	f.must(f.root.ChangeTokenByName(ctx, "b", kv.TokenChange{Watches: new(int64(5)), Leases: new(int64(5))}))
	return f
}

// exhaust calls try until it fails with want.
func (f *teams) exhaust(want error, try func(i int) error) {
	f.Helper()
	for i := range 1000 {
		if err := try(i); errors.Is(err, want) {
			return
		} else if err != nil {
			f.Fatalf("got %v, want %v", err, want)
		}
	}
	f.Fatalf("1000 attempts have succeeded, want %v", want)
}

// watch opens a watch until the end of the test.
func (f *teams) watch(ctx context.Context, c *client.Client, key string) (next func() (kv.WatchBatch, error, bool), err error) {
	next, stop := iter.Pull2(c.Watch(ctx, kv.WatchRequest{Key: []byte(key)}))
	f.Cleanup(stop)
	_, err, _ = next()
	return next, err
}

func TestOneTeamCannotStopAnother(t *testing.T) {
	need.Long(t)
	t.Parallel()
	f, large := startTeams(t), make([]byte, 256<<10)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	_, _ = rand.Read(large)
	put := func(i int) error { _, err := f.greedy.Put(ctx, fmt.Sprint("b/", i), string(large)); return err }
	first, err := f.quiet.Put(ctx, "a/key", "right")
	f.must(err)
	for i, attack := range []func(){
		func() { f.exhaust(kv.ErrQuotaExceeded, put) },
		func() {
			f.exhaust(kv.ErrTooManyWatches, func(int) error { _, err := f.watch(ctx, f.greedy, "b/x"); return err })
		},
		func() {
			f.exhaust(kv.ErrTooManyLeases, func(int) error { _, err := f.greedy.Grant(ctx, kv.Grant{TTL: time.Hour}); return err })
		},
		func() { // old values of the size of the memory, which is many times that of the journal
			for range 500 {
				poll.Until(t, "the rate limit of b/ admits a put", func() bool {
					err = put(0)
					f.must(f.root.Put(ctx, "other", "x"))
					return !errors.Is(err, kv.ErrOverloaded)
				})
				f.must(err)
			}
			poll.Until(t, "the journal removes records of b/", func() bool {
				page, err := f.greedy.Records(ctx, kv.HistoryQuery{NoChanges: true, Limit: 1000})
				return err == nil && len(page.Gaps) > 0
			})
		},
		func() {
			f.must(f.root.ChangeTokenByName(ctx, "b", kv.TokenChange{Rate: new(int64(1))}))
			f.exhaust(kv.ErrRateLimited, func(int) error {
				var calls errgroup.Group // consecutive calls are only delayed
				for range 16 {
					calls.Go(func() error { _, err := f.greedy.Put(ctx, "b/0", ""); return err })
				}
				return calls.Wait()
			})
		},
	} {
		f.must(f.quiet.Put(ctx, "a/key", "wrong"))
		attack()
		next, err := f.watch(ctx, f.quiet, "a/key")
		f.must(err)
		f.must(f.quiet.Grant(ctx, kv.Grant{TTL: time.Hour}))
		for _, r := range []history.UndoRequest{{}, {Key: []byte("a/"), End: []byte("a0"), To: first.Revision}} {
			plan, err := history.PlanUndo(ctx, f.quiet, r)
			f.must(err)
			f.must(plan.Commit(ctx))
		}
		if b, err, _ := next(); len(b.Events) != 1 || string(b.Events[0].KV.Value) != "right" {
			t.Fatalf("after attack %d, the watch yields %+v, %v; want the undo", i, b, err)
		}
	}
}
