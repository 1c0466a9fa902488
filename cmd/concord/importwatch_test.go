package main

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// If the source or the target is created again, the target no longer has a copy of the source. A
// restart changes nothing.
func TestImportWatchReportsReplacedCluster(t *testing.T) {
	t.Parallel()
	for _, replaced := range []string{"source", "target"} {
		t.Run(replaced, func(t *testing.T) {
			source, target := &eventWorld{t: t, dir: t.TempDir()}, &eventWorld{t: t, dir: t.TempDir()}
			open := func(w *eventWorld, dir string) {
				w.open(dir)
				w.listen(w.node)
			}
			open(source, "data")
			open(target, "data")
			stopped := loopback.For(t) + "," // the first endpoint of each list is a stopped member
			args := []string{"import", "etcd", "--watch", "--from", stopped + source.addrs[0], "--endpoints", stopped + target.addrs[0], "--timeout", "1m"}

			ctx, cancel := context.WithCancel(t.Context())
			var out sharedBuffer
			var ended atomic.Bool
			code := make(chan int, 1)
			go func() {
				code <- cli.Run(ctx, args, cmdutil.Streams{In: strings.NewReader(""), Out: &out, Err: &out})
				ended.Store(true)
			}()
			copyKey := func(key string) {
				source.must(kv.Put(ctx, source.node, key, ""))
				target.until("the copy of "+key, func() bool {
					keys := target.keys()
					return ended.Load() || len(keys) > 0 && string(keys[len(keys)-1].Key) == key
				})
			}
			w := map[string]*eventWorld{"source": source, "target": target}[replaced]
			copyKey("a")
			copyKey("b")
			open(w, "data")
			copyKey("c")
			if ended.Load() {
				t.Errorf("the command has ended before the replacement: %s", out.String())
			}
			open(w, "new")
			w.until("the end of the command", ended.Load)
			cancel()
			if got := <-code; got != clierr.ExitError || !strings.Contains(out.String(), "restored or created again") {
				t.Errorf("got the exit code %d and %s, want an error that names the cause", got, out.String())
			}
		})
	}
}

// copyObserver calls complete when an import prints that its first copy is complete.
type copyObserver struct {
	sharedBuffer
	complete func()
}

func (o *copyObserver) Write(p []byte) (int, error) {
	if strings.HasPrefix(string(p), "copy complete") {
		o.complete()
	}
	return o.sharedBuffer.Write(p)
}

func TestImportWatchCatchesUpAtInterrupt(t *testing.T) {
	t.Parallel()
	source, target := &eventWorld{t: t, dir: t.TempDir()}, &eventWorld{t: t, dir: t.TempDir()}
	for _, w := range []*eventWorld{source, target} {
		w.open("data")
		w.listen(w.node)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	target.must(kv.Put(ctx, target.node, "leftover", ""))
	var out copyObserver
	out.complete = func() {
		if !strings.Contains(out.String(), "leftover") {
			t.Errorf("the extra key is not named before the copy is complete: %s", out.String())
		}
		source.must(kv.Put(ctx, source.node, "backlog", ""))
		interrupt()
	}
	args := []string{"import", "etcd", "--watch", "--from", source.addrs[0], "--endpoints", target.addrs[0], "--timeout", "1m"}
	code := cli.Run(ctx, args, cmdutil.Streams{In: strings.NewReader(""), Out: &out, Err: &out})
	if keys := target.keys(); code != clierr.ExitOK || len(keys) != 2 {
		t.Errorf("got the exit code %d and %d keys, want 0 and 2 keys: %s", code, len(keys), out.String())
	}
}

// The second import cannot raise the target, but the first one has raised it enough.
func TestImportRetryHasOneVerdictOnRevisions(t *testing.T) {
	t.Parallel()
	a := newAuthImport(t)
	a.run(a.source, "put k 1")
	a.copy("")
	a.run(a.source, "put k 2", "put k 3")
	_, out := a.watch("--delete", func() {})
	if strings.Contains(out, "revisions can go back") || !strings.Contains(out, "revisions  continue above") {
		t.Errorf("got %s, want only that the revisions continue", out)
	}
}
