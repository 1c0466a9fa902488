package mixedlocks

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/concord-kv/concord/test/compat/processes"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// programs is set by TestMain.
var programs processes.Programs

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "concord-locks-*")
	if err == nil {
		programs, err = processes.Build(dir)
	}
	code := 1
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	} else {
		code = m.Run()
	}
	_ = os.RemoveAll(dir) // in a directory for temporary files
	os.Exit(code)
}

// runs is the number of times that each client acquires the lock in TestExclusion.
const runs = 15

// world is a cluster and a file that at most one holder of the lock can lock with flock(2). The
// system releases this file lock when all processes of the holder have ended.
type world struct {
	*processes.Cluster
	t       *testing.T
	concord string
	guard   string
}

func newWorld(t *testing.T, server string) *world {
	t.Helper()
	c := programs.Start(t, processes.Config{Server: server, Members: 3, Security: processes.Plain})
	return &world{c, t, programs[processes.Concord], filepath.Join(t.TempDir(), "guard")}
}

// command returns a command of Concord that can use all members.
func (w *world) command(args ...string) *exec.Cmd {
	cmd := exec.Command(w.concord, args...)
	cmd.Env = append(os.Environ(), "CONCORD_ENDPOINTS="+strings.Join(w.Endpoints(), ","), "GUARD="+w.guard, "CONCORD="+w.concord)
	return cmd
}

// enter fails if another holder of the lock is running.
func (w *world) enter(who string) (leave func()) {
	f, err := lockFile(w.guard)
	if err != nil {
		w.t.Errorf("%s holds the lock at the same time as another client: %v", who, err)
	}
	return func() { _ = f.Close() }
}

// lockFile returns an error if a process has locked the file.
func lockFile(name string) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	return f, syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
}

// commandLoop acquires the lock with 'concord lock'.
func (w *world) commandLoop(ctx context.Context) error {
	for n := 0; n < runs; {
		out, err := w.command("lock", "deploy", "--", "sh", "-c", `exec 9>"$GUARD"; flock -n 9 || exit 99; sleep 0.01`).CombinedOutput()
		var exit *exec.ExitError
		switch {
		case err == nil:
			n++
		case ctx.Err() != nil, !errors.As(err, &exit), exit.ExitCode() != 5 && exit.ExitCode() != 4: // unavailable, or lost with the leader
			return fmt.Errorf("concord lock: %w: %s", err, out)
		}
	}
	return nil
}

// etcdLoop acquires the lock with etcd's package concurrency, as etcdctl does.
func (w *world) etcdLoop(ctx context.Context, c *clientv3.Client) error {
	for n := 0; n < runs; {
		session, err := concurrency.NewSession(c, concurrency.WithTTL(10))
		if err != nil {
			continue // the leader was killed
		}
		m := concurrency.NewMutex(session, "deploy")
		if err := m.Lock(ctx); err == nil {
			w.enter("etcd's client")()
			n++
		} else if ctx.Err() != nil {
			return err
		}
		_ = session.Close() // if this fails, the lease expires
	}
	return nil
}

// httpLoop acquires the lock with Concord's HTTP API.
func (w *world) httpLoop(ctx context.Context, member int) error {
	client, base := w.HTTP(member)
	call := func(method, query string) (status int, lease string, err error) {
		r, err := http.NewRequestWithContext(ctx, method, base+"/v1/locks/deploy?"+query, nil)
		if err != nil {
			return 0, "", err
		}
		resp, err := client.Do(r)
		if err != nil {
			return 0, "", err
		}
		defer resp.Body.Close()
		var held struct{ Lease string }
		err = json.NewDecoder(resp.Body).Decode(&held)
		return resp.StatusCode, held.Lease, err
	}
	for n := 0; n < runs; {
		status, lease, err := call(http.MethodPost, "wait=1m&ttl=10s")
		if err != nil {
			return err
		}
		if status != http.StatusOK {
			continue // the leader was killed
		}
		w.enter("the HTTP client")()
		if _, _, err := call(http.MethodDelete, "lease="+lease); err != nil {
			return err
		}
		n++
	}
	return nil
}

// TestExclusion lets different clients use the same lock while the leader is killed.
func TestExclusion(t *testing.T) {
	for _, server := range []string{processes.Concord, processes.Etcd} {
		t.Run(server, func(t *testing.T) {
			w := newWorld(t, server)
			leader := w.Leader(t.Context())
			c := w.Client(t, nil)
			var clients sync.WaitGroup
			loops := []func(context.Context) error{
				w.commandLoop, w.commandLoop, func(ctx context.Context) error { return w.etcdLoop(ctx, c) },
			}
			if server == processes.Concord {
				loops = append(loops, func(ctx context.Context) error { return w.httpLoop(ctx, (leader+1)%3) })
			}
			for _, loop := range loops {
				clients.Go(func() {
					if err := loop(t.Context()); err != nil {
						t.Error(err)
					}
				})
			}
			cluster.Until(t, "the clients use the lock", func(context.Context) error {
				_, err := os.Stat(w.guard)
				return err
			})
			w.Kill(leader)
			clients.Wait()
			w.Start(leader)
		})
	}
}

// TestFrozenHolder suspends 'concord lock' until another client has acquired the lock. The program
// of the suspended process must have ended by then, and a write with its fencing token must fail.
func TestFrozenHolder(t *testing.T) {
	for _, server := range []string{processes.Concord, processes.Etcd} {
		t.Run(server, func(t *testing.T) {
			w := newWorld(t, server)
			holder, err := cluster.Start(w.command("lock", "deploy", "--ttl", "2s", "--", "sh", "-c",
				`trap "" TERM; exec 9>"$GUARD.held"; flock -n 9; "$CONCORD" put --with-lock deploy k old && echo "ready $CONCORD_LOCK $CONCORD_FENCE"; sleep 100`), "")
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(holder.Kill)
			held, err := holder.WaitFor(regexp.MustCompile(`ready (.+)\n`))
			if err != nil {
				t.Fatal(err)
			}
			if err := holder.Pause(); err != nil {
				t.Fatal(err)
			}
			if out, err := w.command("lock", "deploy", "--", w.concord, "put", "--with-lock", "deploy", "k", "new").CombinedOutput(); err != nil {
				t.Fatalf("the next holder: %v: %s", err, out)
			}
			if f, err := lockFile(w.guard + ".held"); err != nil {
				t.Errorf("a process of the program is still running: %v", err)
			} else {
				_ = f.Close()
			}
			key, fence, _ := strings.Cut(held, " ")
			late := w.command("put", "--with-lock", "deploy", "k", "old")
			late.Env = append(late.Env, "CONCORD_LOCK="+key, "CONCORD_FENCE="+fence)
			if out, err := late.CombinedOutput(); late.ProcessState.ExitCode() != 4 {
				t.Errorf("a write after the lock was lost: %v, want exit code 4: %s", err, out)
			}
			if err := holder.Resume(); err != nil {
				t.Fatal(err)
			}
			<-holder.Ended
			if code := holder.Cmd.ProcessState.ExitCode(); code != 4 {
				t.Errorf("concord lock: exit code %d, want 4:\n%s", code, holder.Output())
			}
			if out, err := w.command("get", "k").Output(); err != nil || !bytes.Equal(out, []byte("new\n")) {
				t.Errorf("the key k is %q (%v), want new", out, err)
			}
		})
	}
}
