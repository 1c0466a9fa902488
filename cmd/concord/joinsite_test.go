package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// site is a group of machines and a laptop. Each machine is a directory with two loopback ports.
type site struct {
	*testing.T
	dir, program string
	network      cluster.Namespace // of all commands; empty for that of the test
}

type siteMachine struct {
	*site
	name, home, clients, peers string
	process                    *cluster.Process
}

func newSite(t *testing.T) *site {
	t.Parallel()
	s := &site{T: t, dir: t.TempDir()}
	var err error
	s.program, err = findProgram(os.Getenv("PATH"))
	s.check(err)
	return s
}

func (s *site) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) read(path ...string) string {
	s.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	s.check(err)
	return string(data)
}

func (s *site) machine(name string) *siteMachine {
	return &siteMachine{site: s, name: name, home: filepath.Join(s.dir, name), clients: loopback.For(s.T), peers: loopback.For(s.T)}
}

// command returns the command concord with the profiles of the laptop. Leading words NAME=VALUE are
// variables.
func (s *site) command(ctx context.Context, args ...string) *exec.Cmd {
	env := []string{
		"PATH=" + os.Getenv("PATH"), raceOptions + "=" + os.Getenv(raceOptions), envvar.ProfileDir + "=" + filepath.Join(s.dir, "profiles"),
		"CONCORD_NO_MULTICAST=true", "CONCORD_DNS_ADDR=off", "CONCORD_GOSSIP_ADDR=127.0.0.1:0",
	}
	for strings.Contains(args[0], "=") {
		env, args = append(env, args[0]), args[1:]
	}
	cmd := exec.CommandContext(ctx, s.program, args...)
	if s.network != "" {
		cmd = exec.CommandContext(ctx, "ip", append([]string{"netns", "exec", string(s.network), s.program}, args...)...)
		env = append(env, "CONCORD_GOSSIP_ADDR=")
	}
	cmd.Dir, cmd.Env = s.dir, env
	return cmd
}

// run runs a command, checks its exit code and that its outputs match a pattern, and returns its
// standard output.
func (s *site) run(code int, pattern, stdin string, args ...string) string {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), 2*time.Minute)
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := s.command(ctx, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &stdout, &stderr
	if err := cmd.Run(); !errors.As(err, new(*exec.ExitError)) {
		s.check(err)
	}
	if all := stdout.String() + stderr.String(); cmd.ProcessState.ExitCode() != code || !regexp.MustCompile("(?s)"+pattern).MatchString(all) {
		s.Fatalf("concord %s: exit code %d, want %d and output that matches %q:\n%s",
			strings.Join(args, " "), cmd.ProcessState.ExitCode(), code, pattern, all)
	}
	return strings.TrimSpace(stdout.String())
}

// until repeats a command until its output matches a pattern.
func (s *site) until(pattern string, args ...string) {
	s.Helper()
	cluster.Until(s.T, "output that matches "+pattern, func(ctx context.Context) error {
		if out, _ := s.command(ctx, args...).CombinedOutput(); !regexp.MustCompile(pattern).Match(out) {
			time.Sleep(100 * time.Millisecond)
			return errors.New(string(out))
		}
		return nil
	})
}

// root runs a command with the profile of the machine.
func (m *siteMachine) root(code int, pattern string, args ...string) string {
	m.Helper()
	return m.run(code, pattern, "", append(args, "--profile", m.home)...)
}

func (m *siteMachine) flags(args ...string) []string {
	return append(args, "--name", m.name, "--client-addr", m.clients, "--peer-addr", m.peers)
}

func (m *siteMachine) initArgs(more ...string) []string {
	return append(m.flags("init", "--start", m.home, "--cluster", "prod"), more...)
}

func (m *siteMachine) joinArgs(token string) []string { return m.flags("join", "--dir", m.home, token) }

func (m *siteMachine) start(args []string) *siteMachine {
	m.Helper()
	var err error
	m.process, err = cluster.Start(m.command(context.Background(), args...), filepath.Join(m.dir, "members.log"))
	m.check(err)
	m.Cleanup(m.process.Kill)
	return m
}

func (m *siteMachine) await(pattern string) *siteMachine {
	m.Helper()
	_, err := m.process.WaitFor(regexp.MustCompile("(" + pattern + ")"))
	m.check(err)
	return m
}

// files returns the content of all files of the machine, except its data.
func (m *siteMachine) files() (all string) {
	for _, pattern := range []string{"*.*", "keys/*"} {
		paths, err := filepath.Glob(filepath.Join(m.home, pattern))
		m.check(err)
		for _, path := range paths {
			all += path + m.read(path)
		}
	}
	return all
}

// failToJoin checks that a join fails and leaves nothing behind.
func (m *siteMachine) failToJoin(code int, pattern, token string) {
	m.Helper()
	m.run(code, pattern, "", m.joinArgs(token)...)
	if _, err := os.Stat(m.home); !os.IsNotExist(err) {
		m.Fatalf("%s exists after a failed join: %v", m.home, err)
	}
}
