//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const rolloutGuide = "docs/guides/last-good.md"

// slowServer is the program ./server of the guide. It records each start, needs 5 s, and then fails
// if its greeting is "fatal". %s is the command of an instance.
const slowServer = `#!/bin/sh
echo "$GREETING" >> starts
sleep 5
test "$GREETING" != fatal && exec %s -address "$ADDRESS"
`

// enableAuth turns authentication on, and saves a token of an administrator.
const enableAuth = `concord token create --name admin --role root > admin.token
concord user add root --no-password
concord user grant root root
concord auth enable`

// rolloutCommands contains the shell blocks of the guide.
type rolloutCommands struct{ createToken, startInstance, apply string }

func readRolloutCommands() (rolloutCommands, error) {
	page, err := os.ReadFile(rolloutGuide)
	if err != nil {
		return rolloutCommands{}, err
	}
	blocks := regexp.MustCompile("(?s)```shell\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	if len(blocks) != 3 {
		return rolloutCommands{}, fmt.Errorf("%s has %d shell blocks, want 3", rolloutGuide, len(blocks))
	}
	return rolloutCommands{createToken: blocks[0][1], startInstance: blocks[1][1], apply: blocks[2][1]}, nil
}

// shell runs a script in the directory of the test, and returns its output.
func (t *test) shell(ctx context.Context, script string) (string, error) {
	cmd := exec.CommandContext(ctx, "sh", "-ec", "umask 077\n"+script)
	cmd.Dir = t.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return string(out), err
}

// rollout follows the guide to restarts in turn, and sends requests through nginx meanwhile.
func (t *test) rollout(ctx context.Context) error {
	guide, err := readRolloutCommands()
	if err != nil {
		return err
	}
	if _, err := t.shell(ctx, enableAuth); err != nil {
		return err
	}
	if err := os.Setenv(envvar.TokenFile, filepath.Join(t.dir, "admin.token")); err != nil {
		return err
	}
	defer os.Unsetenv(envvar.TokenFile)
	addrs := []string{"10.1.0.1", "10.1.0.2", "10.1.0.3"}
	if err := t.startGuideService(ctx, guide, addrs); err != nil {
		return err
	}
	// settle waits until all instances use the stored values, and receive requests.
	settle := func(greeting string) error {
		out, err := t.applyGreeting(ctx, guide, greeting)
		if err == nil && !strings.Contains(out, "accepted by 3 readers") {
			err = fmt.Errorf("not all instances have accepted the change: %s", out)
		}
		return errors.Join(err, cluster.Retry(ctx, patience, func(ctx context.Context) error { return checkProxyWith(ctx, nginxURL, addrs, 40) }))
	}
	if err := cluster.Retry(ctx, patience, func(context.Context) error { return settle("old") }); err != nil {
		return err
	}
	stop := startRequests(ctx, nginxURL)
	err = runSteps(
		step{"a good change restarts each instance once", func() error {
			return errors.Join(settle("new"), t.checkStarts("new", "new", "new"))
		}},
		step{"a fatal change is undone", func() error {
			out, err := t.applyGreeting(ctx, guide, "fatal")
			if err == nil || !strings.Contains(out, "so it was undone") {
				return fmt.Errorf("the change was not undone: %s", out)
			}
			return nil
		}},
		step{"only one instance has stopped", func() error {
			out, err := t.shell(ctx, "concord get web/greeting")
			if err != nil || strings.TrimSpace(out) != "new" {
				return errors.Join(err, fmt.Errorf("the greeting is %q, want new", out))
			}
			return errors.Join(settle("new"), t.checkStarts("new", "new", "new", "fatal", "new"))
		}},
	)
	return errors.Join(err, stop())
}

// startGuideService starts nginx, and an instance with the token of the guide at each address.
func (t *test) startGuideService(ctx context.Context, guide rolloutCommands, addrs []string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	server := fmt.Appendf(nil, slowServer, self+" "+instanceArgument)
	if err := os.WriteFile(filepath.Join(t.dir, "server"), server, 0o755); err != nil {
		return err
	}
	if _, err := t.shell(ctx, guide.createToken+"concord put web/greeting old"); err != nil {
		return err
	}
	for _, addr := range addrs {
		script := fmt.Sprintf("cd %s\nexport ADDRESS=%s no_proxy=*\n%s", t.dir, addr, guide.startInstance)
		if _, err := t.start(addr, "sh", "-ec", script); err != nil {
			return err
		}
	}
	return t.startNginx()
}

func (t *test) applyGreeting(ctx context.Context, guide rolloutCommands, greeting string) (string, error) {
	out, err := t.shell(ctx, "echo 'greeting: "+greeting+"' > web.yaml\n"+guide.apply)
	fmt.Print(out)
	return out, err
}

// checkStarts compares the greetings with which the servers have started after their first start.
func (t *test) checkStarts(want ...string) error {
	text, err := os.ReadFile(filepath.Join(t.dir, "starts"))
	if err != nil {
		return err
	}
	want = slices.Concat([]string{"old", "old", "old"}, want)
	if got := strings.Fields(string(text)); !slices.Equal(got, want) {
		return fmt.Errorf("the servers have started with %v, want %v", got, want)
	}
	return nil
}
