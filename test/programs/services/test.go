//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	memberCount = 3
	clientPort  = "2379"
	peerPort    = "2380"
	dnsPort     = "8600"
	// clusterHost is a host name with the addresses of all members.
	clusterHost = "concord.example"
	// The constant patience is the timeout for steps for which Concord guarantees no maximum
	// duration. It is long because the machine may be busy.
	patience = time.Minute
)

// memberAddrs returns the address of each member as IP:port, with the given port.
func memberAddrs(port string) (addrs []string) {
	for i := range memberCount {
		addrs = append(addrs, fmt.Sprintf("10.0.0.%d:%s", i+1, port))
	}
	return addrs
}

// endpointsFrom returns the members' client addresses, starting with member i modulo the number of
// members. The order matters, because a client uses its first endpoint until this endpoint fails.
func endpointsFrom(i int) []string {
	addrs := memberAddrs(clientPort)
	return slices.Concat(addrs[i%memberCount:], addrs[:i%memberCount])
}

// test contains the cluster and the other processes of one test or benchmark.
type test struct {
	options
	*cluster.Cluster
	dir string
	// pidFiles contains the paths of the daemons' PID files. Each PID is also the ID of that
	// daemon's process group.
	pidFiles []string

	mu        sync.Mutex // guards the following fields
	processes []*cluster.Process
	instances []*instance // including the instances that have ended
}

func runPart(ctx context.Context, o options, p part) (err error) {
	t := &test{options: o}
	if t.dir, err = os.MkdirTemp(o.Dir, p.name+"-"); err != nil {
		return err
	}
	defer t.stop()
	if err := t.startCluster(ctx); err != nil {
		return err
	}
	return p.run(t, ctx)
}

func (t *test) startCluster(ctx context.Context) (err error) {
	secret := filepath.Join(t.dir, "secret")
	if err := os.WriteFile(secret, []byte(concord.NewSecret()), 0o600); err != nil {
		return err
	}
	t.Cluster, err = cluster.New(cluster.Config{
		Program: "concord", Dir: t.dir, Size: memberCount, Timeout: patience,
		Flags: []string{"--secret-file", secret, "--insecure", "--allowed-hosts", clusterHost},
		Customize: func(i int, m *cluster.Member) {
			m.ClientAddr = memberAddrs(clientPort)[i]
			m.PeerAddr = memberAddrs(peerPort)[i]
		},
	})
	if err != nil {
		return err
	}
	for i, m := range t.Members {
		m.Args = append(m.Args, "--dns-addr", memberAddrs(dnsPort)[i])
	}
	return t.Start(ctx)
}

func (t *test) killLeader(ctx context.Context) error {
	leader, err := t.Leader(ctx)
	if err == nil {
		leader.Kill()
		_, err = t.Leader(ctx)
	}
	return err
}

// start starts a program that is stopped with the current test. Its output is written to NAME.log.
func (t *test) start(name, program string, args ...string) (*cluster.Process, error) {
	cmd := exec.Command(program, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	p, err := cluster.Start(cmd, filepath.Join(t.dir, name+".log"))
	if err == nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.processes = append(t.processes, p)
	}
	return p, err
}

func (t *test) stop() {
	for _, file := range t.pidFiles {
		text, _ := os.ReadFile(file) // a daemon that has ended has deleted it
		if pid, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil && pid > 1 {
			_ = syscall.Kill(-pid, syscall.SIGKILL) // it may have ended
		}
	}
	for _, p := range t.processes {
		select {
		case <-p.Ended:
		default:
			_ = syscall.Kill(-p.Cmd.Process.Pid, syscall.SIGKILL) // the process group contains the workers of nginx
			<-p.Ended
		}
	}
	t.Close()
}

// step is one step of a scenario.
type step struct {
	name string
	run  func() error
}

// runSteps runs steps in order until one step fails, and prints the duration of each step.
func runSteps(steps ...step) error {
	for _, s := range steps {
		began := time.Now()
		if err := s.run(); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		fmt.Printf("%6.2f s  %s\n", time.Since(began).Seconds(), s.name)
	}
	return nil
}

func firstErrors(errs []error) error { return errors.Join(errs[:min(len(errs), 10)]...) }
