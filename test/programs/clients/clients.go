//go:build unix

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

var names = []string{"python", "asyncio", "typescript", "go", "shell"}

func (s *scenario) saveProfiles(endpoints []string) (err error) {
	for _, name := range names {
		p := s.profile
		p.Path, p.Endpoints = s.path(name+".json"), endpoints
		if s.failover { // each fault must hit the member that the clients use
			p.EndpointOrder = "fixed"
		}
		// Rotate the endpoints, so that each member is the first endpoint of some client.
		endpoints, err = slices.Concat(endpoints[1:], endpoints[:1]), errors.Join(err, p.Save())
	}
	return err
}

func (s *scenario) startClients(ctx context.Context) error {
	endpoints := s.profile.Endpoints
	if s.failover {
		endpoints = withPort(clusterName)
	}
	first, err := kv.Put(ctx, s.Client, counterKey, "0")
	if err != nil {
		return err
	}
	s.start = first.Revision
	repository, rootErr := cluster.Root()
	self, selfErr := os.Executable()
	events, err := os.OpenFile(s.path("events"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err = errors.Join(err, rootErr, selfErr, s.saveProfiles(endpoints)); err != nil {
		return err
	}
	defer events.Close()
	python := cmp.Or(os.Getenv("PYTHON"), "python3")
	commands := map[string][]string{
		"python":     {python, filepath.Join(repository, "sdk/python/tests/scenario.py")},
		"asyncio":    {python, filepath.Join(repository, "sdk/python/tests/scenario_asyncio.py")},
		"typescript": {"node", filepath.Join(repository, "sdk/typescript/build/test/scenario.js")},
		"go":         {self, "-worker"},
		"shell":      {"bash", filepath.Join(repository, "test/programs/clients/worker.sh")},
	}
	s.clients = map[string]*process{}
	for _, name := range names {
		cmd := exec.Command(commands[name][0], commands[name][1], name, fmt.Sprint(s.start))
		cmd.Dir, cmd.Stdout, cmd.SysProcAttr = s.Dir, events, &syscall.SysProcAttr{Setpgid: true}
		cmd.Env = append(os.Environ(), "CONCORD_PROFILE="+s.path(name+".json"), "CONCORD="+s.Program,
			"PYTHONPATH="+filepath.Join(repository, "sdk/python/src"))
		started, err := cluster.Start(cmd, s.path(name+".log"))
		if err != nil {
			return err
		}
		killGroup := sync.OnceFunc(func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }) // the group may have ended
		s.clients[name], s.cleanups = &process{started, killGroup}, append(s.cleanups, killGroup)
	}
	return nil
}

// process is a running client program. Its child processes are in its process group.
type process struct {
	*cluster.Process
	killGroup func()
}

// waitEvents waits until check returns nil for the output lines of the client programs. It fails
// early if a client has ended.
func (s *scenario) waitEvents(ctx context.Context, check func(events) error) (all events, _ error) {
	var ended error
	err := cluster.Retry(ctx, timeout, func(context.Context) error {
		for name, p := range s.clients {
			select {
			case <-p.Ended:
				ended = fmt.Errorf("the client %s has ended:\n%s", name, p.Output())
				return nil
			default:
			}
		}
		data, err := os.ReadFile(s.path("events"))
		all = parseEvents(string(data))
		return errors.Join(err, check(all))
	})
	return all, cmp.Or(ended, err)
}

// waitProgress waits until each client has made progress and all service instances are registered.
// It requires several events per client, because a single event can come from a request that was
// already in progress.
func (s *scenario) waitProgress(ctx context.Context) error {
	before, err := s.waitEvents(ctx, func(events) error { return nil })
	if err != nil {
		return err
	}
	_, err = s.waitEvents(ctx, func(all events) error {
		recent := all[len(before):]
		return cmp.Or(recent.atLeast(2, "counted"), recent.atLeast(2, "added"), recent.atLeast(3, "holds"), recent.atLeast(1, "ran"),
			all.atLeast(len(before.values("", "counted"))+len(names)+1, "saw"))
	})
	if err != nil {
		return err
	}
	return errors.Join(s.waitInstances(ctx, "", 1), s.waitInstances(ctx, "-orderly", 1))
}

func (s *scenario) waitInstances(ctx context.Context, suffix string, want int) error {
	return cluster.Retry(ctx, timeout, func(ctx context.Context) error {
		for _, name := range names {
			if found, err := service.Lookup(ctx, s.Client, name+suffix); err != nil || len(found.Instances) != want {
				return errors.Join(err, fmt.Errorf("the service %s has %d instances instead of %d", name+suffix, len(found.Instances), want))
			}
		}
		return nil
	})
}

// finish kills one member, then tells the clients to stop, and checks their results.
func (s *scenario) finish(ctx context.Context) error {
	if _, err := s.waitLeader(ctx); err != nil {
		return err
	}
	s.Members[0].Kill()
	if err := os.WriteFile(s.path("stop"), nil, 0o600); err != nil {
		return err
	}
	all, err := s.waitEvents(ctx, func(all events) error {
		return cmp.Or(all.atLeast(1, "stopped"), all.atLeast(len(all.values("", "counted")), "saw"), all.checkJobs())
	})
	if err != nil {
		return err
	}
	for _, p := range s.clients {
		p.killGroup()
	}
	counter, err := readCounter(ctx, s.Client)
	if err != nil {
		return err
	}
	err = errors.Join(all.checkCounter(string(counter.Value)), all.checkLock(), s.checkFence(ctx),
		s.waitInstances(ctx, "-orderly", 0), s.waitInstances(ctx, "", 0))
	if err == nil {
		fmt.Printf("OK: %d clients, %d faults, %s increments, %d lock holders, %d jobs\n",
			len(names), s.faults, counter.Value, len(slices.Compact(all.values("", "holds"))), len(all.values("", "added")))
	}
	return err
}

// checkFence checks that the fencing token has increased with each write under the lock. If two
// tokens are equal, a write was executed twice.
func (s *scenario) checkFence(ctx context.Context) error {
	end, err := kv.Put(ctx, s.Client, fencedKey, "end")
	if err != nil {
		return err
	}
	last := 0
	for batch, err := range s.Client.Watch(ctx, kv.WatchRequest{Key: []byte(fencedKey), Start: s.start}) {
		if err != nil {
			return err
		}
		for _, e := range batch.Events {
			if e.KV.ModRevision == end.Revision && last > 0 {
				return nil
			}
			token, _ := strconv.Atoi(string(e.KV.Value)) // 0 fails the check
			if token <= last {
				return fmt.Errorf("revision %d is a fenced write with the token %d, after one with %d", e.KV.ModRevision, token, last)
			}
			last = token
		}
	}
	return ctx.Err()
}
