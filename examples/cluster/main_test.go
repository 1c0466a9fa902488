package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
	"github.com/concord-kv/concord/test/harness/need"
)

var deployments = flag.Int("deployments", 1, "number of deployments of each kind")

func TestMain(m *testing.M) {
	if os.Getenv("RUN_EXAMPLE") != "" {
		main()
		return
	}
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestGuideShowsTheProgram(t *testing.T) {
	source, err := os.ReadFile("main.go")
	must(t, err)
	guide, err := os.ReadFile("../../docs/guides/embedded-cluster.md")
	must(t, err)
	if _, code, _ := strings.Cut(string(source), "\n"); !strings.Contains(string(guide), code) {
		t.Error("the guide differs from main.go")
	}
}

type instance struct {
	*cluster.Process
	name, peer, clients string
	client              *client.Client
}

type site struct {
	t       *testing.T
	dir     string
	started int
	running atomic.Pointer[[]*instance]
}

// add starts copies with new names, and waits until they are ready.
func (s *site) add(count int) {
	t, old := s.t, *s.running.Load()
	self, err := os.Executable()
	must(t, err)
	all := slices.Clone(old)
	for range count {
		s.started++
		next := &instance{name: fmt.Sprint("app", s.started), peer: loopback.For(t), clients: loopback.For(t)}
		all = append(all, next)
		cmd := exec.Command(self, "-name", next.name, "-peer", next.peer, "-clients", next.clients, "-join", all[0].peer,
			fmt.Sprint("-first=", len(old) == 0))
		cmd.Dir, cmd.Env = s.dir, append(os.Environ(), "RUN_EXAMPLE=1")
		next.Process, err = cluster.Start(cmd, "")
		must(t, err)
		number := s.started
		t.Cleanup(func() {
			next.Kill()
			if t.Failed() && number > s.started-9 {
				t.Log(next.Output())
			}
		})
	}
	for _, next := range all[len(old):] {
		_, err := next.WaitFor(regexp.MustCompile(next.name + " is ready"))
		must(t, err)
	}
	token, err := os.ReadFile(filepath.Join(s.dir, "root.token"))
	must(t, err)
	for _, next := range all[len(old):] {
		next.client, err = client.New(client.Config{Endpoints: []string{next.clients}, Token: string(token)})
		must(t, err)
		t.Cleanup(func() { _ = next.client.Close() })
	}
	s.running.Store(&all)
}

// stop ends the oldest copies at the same time, and deletes their data.
func (s *site) stop(count int) {
	all := *s.running.Load()
	s.running.Store(new(all[count:]))
	var stops sync.WaitGroup
	for _, old := range all[:count] {
		stops.Go(func() {
			if err := errors.Join(old.Terminate(), old.client.Close(), os.RemoveAll(filepath.Join(s.dir, old.name))); err != nil {
				s.t.Error(old.name, err)
			}
		})
	}
	stops.Wait()
}

// TestDeployments runs rolling and blue/green deployments under load, without a command of an operator.
func TestDeployments(t *testing.T) {
	need.Long(t)
	s := &site{t: t, dir: t.TempDir()}
	s.running.Store(new([]*instance))
	must(t, os.WriteFile(filepath.Join(s.dir, "cluster.secret"), []byte(concord.NewSecret()), 0o600))
	s.add(3)
	var writes cluster.Writes
	var load sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer load.Wait()
	defer cancel()
	for i := range 3 {
		load.Go(func() {
			for cluster.Pause(ctx, 5*time.Millisecond) == nil {
				short, cancel := context.WithTimeout(ctx, time.Second)
				_ = writes.Put(short, (*s.running.Load())[i].client) // only acknowledged writes must survive
				cancel()
			}
		})
	}
	most := 0
	for i := range 2 * *deployments {
		batch := []int{1, 3}[i%2]
		for range 3 / batch {
			s.add(batch)
			s.stop(batch)
		}
		c := (*s.running.Load())[0].client
		must(t, cluster.Retry(ctx, time.Minute, func(ctx context.Context) error {
			status, err := c.ClusterStatus(ctx)
			most = max(most, len(status.Members))
			if err != nil || status.Health.Survives != 1 {
				return fmt.Errorf("after deployment %d: %s (%v)", i+1, status.Health.Summary, err)
			}
			return writes.Check(ctx, c)
		}))
	}
	t.Logf("%d copies, %d acknowledged writes, at most %d entries in the member list", s.started, writes.Acknowledged(), most)
	if writes.Acknowledged() == 0 || most > 30 {
		t.Error("no write has succeeded, or former members pile up")
	}
}
