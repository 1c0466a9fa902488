package main

import (
	"context"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cli"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/test/harness/need"
)

// startSilentServer accepts one connection, calls connected, and never responds.
func startSilentServer(t *testing.T, connected func()) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if conn, err := l.Accept(); err == nil {
			connected()
			<-t.Context().Done()
			conn.Close()
		}
	}()
	t.Cleanup(func() {
		l.Close()
		<-done
	})
	return l.Addr().String()
}

// TestInterruptEndsWaitingCommands cancels the context of each client command, as a signal does,
// while the command waits for a response. The command must end. It must not report success, unless
// a signal is its normal end.
func TestInterruptEndsWaitingCommands(t *testing.T) {
	need.Long(t)
	t.Parallel()
	root := cli.NewRootCommand(cmdutil.Streams{})
	for _, name := range clientCommands(root) {
		t.Run(name, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			addr := startSilentServer(t, interrupt)
			cmd, words, _ := root.Find(strings.Fields(name))
			cases := commandCases(addr, "http://"+addr)
			profile := filepath.Join(t.TempDir(), "profile.json")
			at := slices.IndexFunc(cases, func(c commandCase) bool {
				if !strings.HasPrefix(c.args, name) {
					return false
				}
				found, rest, _ := root.Find(strings.Fields(strings.ReplaceAll(c.args, "PROFILE", profile)))
				words = rest
				return found == cmd
			})
			if at < 0 {
				t.Fatalf("add 'concord %s' to commandCases", name)
			}
			args := slices.Concat(strings.Fields(name), []string{"--endpoints", addr, "--timeout", "1h"}, words)
			var out sharedBuffer
			ended := make(chan int, 1)
			go func() {
				ended <- cli.Run(ctx, args, cmdutil.Streams{In: strings.NewReader(cases[at].stdin), Out: &out, Err: &out})
			}()
			select {
			case code := <-ended:
				if ctx.Err() == nil || code == 0 && !cmdutil.IsLongRunning(cmd) {
					t.Errorf("concord %s: interrupted = %v, exit code %d; want an error after the interrupt\n%s", args, ctx.Err() != nil, code, &out)
				}
			case <-time.After(time.Minute):
				t.Errorf("concord %s has not ended\n%s", args, &out)
			}
		})
	}
}
