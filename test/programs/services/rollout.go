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
	"strings"

	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const rolloutGuide = "docs/guides/last-good.md"

// slowServer is the file server.sh of the guide. It records each start, needs 5 s, and then fails
// if its greeting is "fatal". %s is the command of an instance.
const slowServer = `echo "$GREETING" >> starts
sleep 5
test "$GREETING" != fatal && exec %s -address "$CONCORD_SERVICE_ADDRESS"
`

// enableAuth turns authentication on, and saves a token of an administrator.
const enableAuth = `concord token create --name admin --role root > admin.token
concord user add root --no-password
concord user grant root root
concord auth enable`

// rolloutCommands contains the commands of the guide's section about turns.
type rolloutCommands struct{ prepare, startInstance, apply string }

func readRolloutCommands() (guide rolloutCommands, _ error) {
	page, err := os.ReadFile(rolloutGuide)
	if err != nil {
		return guide, err
	}
	_, section, _ := strings.Cut(string(page), "## Restart the instances in turn")
	section, _, _ = strings.Cut(section, "\n## ")
	for line := range strings.Lines(section) {
		command, isCommand := strings.CutPrefix(line, "$ ")
		switch {
		case !isCommand, strings.HasPrefix(command, "echo "): // the test has its own server and values
		case strings.Contains(command, "concord run "):
			guide.startInstance = command
		case strings.HasPrefix(command, "concord apply "):
			guide.apply = command
		default:
			guide.prepare += command
		}
	}
	if guide.prepare == "" || guide.startInstance == "" || guide.apply == "" {
		return guide, fmt.Errorf("%s lacks a command for restarts in turn", rolloutGuide)
	}
	return guide, nil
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
	if err := cluster.Retry(ctx, patience, func(context.Context) error { return settle("hello") }); err != nil {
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
	if err := os.WriteFile(filepath.Join(t.dir, "server.sh"), server, 0o600); err != nil {
		return err
	}
	if _, err := t.shell(ctx, guide.prepare); err != nil {
		return err
	}
	for _, addr := range addrs {
		// The instances share one machine, so each needs its own address.
		command := strings.NewReplacer("localhost", addr, "--port", "--address "+addr+" --port").Replace(guide.startInstance)
		script := fmt.Sprintf("cd %s\nexport no_proxy=*\n%s", t.dir, command)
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
	want = slices.Concat([]string{"hello", "hello", "hello"}, want)
	if got := strings.Fields(string(text)); !slices.Equal(got, want) {
		return fmt.Errorf("the servers have started with %v, want %v", got, want)
	}
	return nil
}
