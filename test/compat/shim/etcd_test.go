package shim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// patience is the time limit of one step on a busy machine.
const patience = time.Minute

// programs contains the paths of the programs, which are built once for all tests.
type programs struct{ etcd, etcdctl, real string }

// build builds the programs in a temporary directory of the test.
func build(t *testing.T) programs {
	t.Helper()
	etcd := filepath.Join(t.TempDir(), "etcd") // with this name, Concord runs its command etcd
	if err := os.Rename(cluster.ConcordFor(t), etcd); err != nil {
		t.Fatal(err)
	}
	return programs{
		etcd: etcd, etcdctl: cluster.BuildFor(t, "etcdctl", ".", cluster.EtcdctlPackage),
		real: cluster.EtcdFor(t),
	}
}

// reserve returns the URL of a free address.
func reserve(t *testing.T, scheme string) string {
	t.Helper()
	return scheme + "://" + loopback.For(t)
}

// member is a process that can be stopped and restarted.
type member struct {
	*cluster.Member
	t            *testing.T
	client, peer string // URLs
	env, args    []string
}

func newMember(t *testing.T, p programs, name, clientScheme, peerScheme string) *member {
	t.Helper()
	m := cluster.NewFor(t, cluster.Config{Program: p.etcd, Size: 1}).Members[0]
	m.Name = name
	return &member{Member: m, t: t, client: clientScheme + "://" + m.ClientAddr, peer: peerScheme + "://" + m.PeerAddr}
}

// flags returns the usual flags, some with one and some with two hyphens, as etcd
// accepts both forms.
func (m *member) flags(more ...string) []string {
	return append(append([]string{
		"--name", m.Name, "--data-dir=" + m.DataDir,
		"--listen-client-urls", m.client, "--advertise-client-urls=" + m.client,
		"-listen-peer-urls", m.peer, "-initial-advertise-peer-urls=" + m.peer,
	}, m.args...), more...)
}

// start starts the process with these arguments and does not wait until it serves.
func (m *member) start(args ...string) {
	m.t.Helper()
	m.Args = args
	m.BeforeStart = func(cmd *exec.Cmd) {
		cmd.Env, cmd.Dir = append(os.Environ(), m.env...), filepath.Dir(m.DataDir)
		cmd.Stdout = io.Discard // only the log on the standard error counts
	}
	if err := m.Start(); err != nil {
		m.t.Fatal(err)
	}
}

var readyMessage = regexp.MustCompile("ready to serve client requests")

// ready waits for etcd's log message that the member serves clients.
func (m *member) ready() {
	m.t.Helper()
	if _, err := m.WaitFor(readyMessage); err != nil {
		m.t.Fatalf("%s: %v", m.Name, err)
	}
}

// stop stops the process with SIGTERM, as systemd does, and checks that it exits
// without an error.
func (m *member) stop() {
	m.t.Helper()
	if err := m.Terminate(); err != nil {
		m.t.Error(err)
	}
}

// fails starts the process and checks that it exits with an error and logs a text.
func (m *member) fails(want string, args ...string) {
	m.t.Helper()
	m.start(args...)
	var exit *exec.ExitError
	if err := m.Wait(); !errors.As(err, &exit) || !strings.Contains(m.Output(), want) {
		m.t.Errorf("%s %q exited with %v, want the message %q", m.Name, args, err, want)
	}
}

// ctl runs etcdctl commands.
type ctl struct {
	t       *testing.T
	program string
	flags   []string
}

func (c ctl) try(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	out, err := exec.CommandContext(ctx, c.program, append(append([]string{"--command-timeout=30s", "--dial-timeout=10s"}, c.flags...), args...)...).CombinedOutput()
	return string(out), err
}

func (c ctl) run(args ...string) string {
	c.t.Helper()
	out, err := c.try(args...)
	if err != nil {
		c.t.Fatalf("etcdctl %q: %v\n%s", args, err, out)
	}
	return out
}

// want runs a command and checks that its output contains a text.
func (c ctl) want(text string, args ...string) {
	c.t.Helper()
	if out := c.run(args...); !strings.Contains(out, text) {
		c.t.Errorf("etcdctl %q printed %q, want %q", args, out, text)
	}
}

// repeat runs a command until its output contains a text.
func (c ctl) repeat(text string, args ...string) {
	c.t.Helper()
	cluster.Until(c.t, fmt.Sprintf("etcdctl %q", args), func(context.Context) error {
		if out, err := c.try(args...); err != nil || !strings.Contains(out, text) {
			return fmt.Errorf("printed %q, want %q (%v)", out, text, err)
		}
		return nil
	})
}
