//go:build unix

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// trialTimeout limits each wait of a trial.
const trialTimeout = time.Minute

// trial is one execution of a row, with its own actor, proxy, directory and keys.
type trial struct {
	row
	*cluster.Cluster
	run      *tableRun
	command  []string
	name     string
	client   string // the name of the actor's language
	proxy    faultProxy
	links    []*slowLink // if set, they are between the actor and the proxy
	abort    context.CancelCauseFunc
	actor    *cluster.Process // nil before start
	election *coord.Election  // nil before the first leader
	// nameSuffix extends the name that the actor receives, but not that of the steps.
	nameSuffix string
	cleanups   []func() // run after the actor has ended
}

// step is a part of a row. It changes the surroundings of the actor, or checks a rule.
type step func(context.Context, *trial) error

// errFinished ends a trial early without a failure.
var errFinished = errors.New("finished")

func (t *trial) execute(ctx context.Context) error {
	if err := errors.Join(os.MkdirAll(t.path(cacheDir), 0o700), os.WriteFile(t.path("data"), t.data(), 0o600)); err != nil {
		return err
	}
	if t.members > 0 {
		defer t.stopCluster()
		if err := t.startCluster(ctx); err != nil {
			return err
		}
	}
	defer t.stop()
	ctx, t.abort = context.WithCancelCause(ctx)
	defer t.abort(nil)
	for i, step := range t.steps {
		err := step(ctx, t)
		if errors.Is(err, errFinished) {
			break
		}
		if err != nil {
			return fmt.Errorf("step %d: %w", i+1, errors.Join(err, context.Cause(ctx)))
		}
	}
	return printed("overlap", 0)(ctx, t)
}

func (t *trial) path(file string) string { return filepath.Join(t.run.Dir, t.name, file) }

func (t *trial) data() []byte { return bytes.Repeat([]byte("x"), max(t.bytes, 1)) }

func start(_ context.Context, t *trial) (err error) {
	endpoints := t.Endpoints()
	if t.members == 0 {
		if t.proxy.server == nil {
			t.proxy.start(endpoints[0])
		}
		endpoints = []string{t.proxy.server.Listener.Addr().String()}
	}
	if len(t.links) > 0 {
		endpoints = nil
		for _, link := range t.links {
			endpoints = append(endpoints, link.listener.Addr().String())
		}
	}
	cmd := exec.Command(t.command[0], t.command[1], t.action, t.name+t.nameSuffix, fmt.Sprint(t.ttl.Seconds()))
	cmd.Dir = t.path("")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Env = append(os.Environ(), "CONCORD="+t.run.Program, "CONCORD_ENDPOINTS="+strings.Join(endpoints, ","),
		"CONCORD_PROFILE_DIR="+t.path("profiles"), "PYTHONPATH="+filepath.Join(t.run.root, "sdk/python/src"))
	if exists(t.path("token")) {
		cmd.Env = append(cmd.Env, "CONCORD_TOKEN_FILE="+t.path("token"))
	}
	if exists(t.path("ca.pem")) {
		cmd.Env = append(cmd.Env, "CONCORD_CLIENT_TLS_CA="+t.path("ca.pem"))
	}
	t.actor, err = cluster.Start(cmd, t.path("log"))
	return err
}

// killActor permits another start. The steps then see only the output of the new actor.
func killActor(_ context.Context, t *trial) error {
	t.kill()
	return nil
}

func (t *trial) kill() {
	_ = syscall.Kill(-t.actor.Cmd.Process.Pid, syscall.SIGKILL) // the group may have ended
	<-t.actor.Ended
}

func (t *trial) stop() {
	if t.actor != nil {
		_ = os.WriteFile(t.path("stop"), nil, 0o600) // for programs in other process groups
		t.kill()
	}
	if t.proxy.server != nil {
		t.proxy.close()
	}
	for _, cleanup := range t.cleanups {
		cleanup()
	}
}

// count returns how often the actor has printed one of the lines.
func (t *trial) count(lines ...string) (n int) {
	for line := range strings.SplitSeq(t.actor.Output(), "\n") {
		if slices.Contains(lines, line) {
			n++
		}
	}
	return n
}

func (t *trial) instance() servicekey.Ref { return servicekey.Ref{Service: t.name, ID: "a"} }

// keys returns the keys that the action creates or follows.
func (t *trial) keys(ctx context.Context) ([]kv.KeyValue, error) {
	r := kv.Range{Key: []byte(t.name)}
	switch t.action {
	case "add":
		r = pager.Prefix(t.name + queuekey.Jobs)
	case "work":
		r = pager.Prefix(t.name + queuekey.Claims)
	case "config", "cached":
		r.Key = []byte(t.name + "/value")
	case "lock", "leader":
		r = pager.Prefix(t.name + "/")
	case "register", "register-checked", "instances":
		r.Key = t.instance().InstanceKey()
	}
	res, err := t.Client.Range(ctx, r)
	return res.KVs, err
}

func inOrder(steps ...step) step {
	return func(ctx context.Context, t *trial) error {
		for _, step := range steps {
			if err := step(ctx, t); err != nil {
				return err
			}
		}
		return nil
	}
}

// eventually repeats a check until it passes.
func eventually(check step) step {
	return func(ctx context.Context, t *trial) error {
		return cluster.Retry(ctx, trialTimeout, func(ctx context.Context) error { return check(ctx, t) })
	}
}

// prints waits for one of the lines.
func prints(lines ...string) step {
	return eventually(func(_ context.Context, t *trial) error {
		if t.count(lines...) == 0 {
			return fmt.Errorf("the actor has printed none of %q, but %q", lines, t.actor.Output())
		}
		return nil
	})
}

// logs waits until the output of the actor matches a regular expression.
func logs(pattern string) step {
	compiled := regexp.MustCompile(pattern)
	return eventually(func(_ context.Context, t *trial) error {
		if !compiled.MatchString(t.actor.Output()) {
			return fmt.Errorf("the actor has not logged %q, but %q", pattern, t.actor.Output())
		}
		return nil
	})
}

func loggedOnce(pattern string) step {
	line := regexp.MustCompile(".*(" + pattern + ").*")
	return func(_ context.Context, t *trial) error {
		return expect("lines with "+pattern, len(line.FindAllString(t.actor.Output(), -1)), 1)
	}
}

func printed(line string, want int) step {
	return func(_ context.Context, t *trial) error { return expect("lines "+line, t.count(line), want) }
}

func hasKeys(want int) step {
	return func(ctx context.Context, t *trial) error {
		keys, err := t.keys(ctx)
		return errors.Join(err, expect("keys", len(keys), want))
	}
}

func create(file string) step {
	return func(_ context.Context, t *trial) error { return os.WriteFile(t.path(file), nil, 0o600) }
}

func expect[T comparable](what string, got, want T) error {
	if got != want {
		return fmt.Errorf("%s: got %v, want %v", what, got, want)
	}
	return nil
}
