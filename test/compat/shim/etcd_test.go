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
		real: cluster.BuildFor(t, "etcd-itself", ".", cluster.EtcdPackage),
	}
}

// reserve returns the URL of a free address.
func reserve(t *testing.T, scheme string) string {
	t.Helper()
	return scheme + "://" + loopback.For(t)
}

// member is a process that can be stopped and restarted.
type member struct {
	t            *testing.T
	program      string
	dir          string
	client, peer string // URLs
	name         string
	env, args    []string
	process      *cluster.Process // of the last start
}

func newMember(t *testing.T, p programs, name, clientScheme, peerScheme string) *member {
	t.Helper()
	return &member{
		t: t, program: p.etcd, name: name, dir: filepath.Join(t.TempDir(), name+".etcd"),
		client: reserve(t, clientScheme), peer: reserve(t, peerScheme),
	}
}

// flags returns the usual flags, some with one and some with two hyphens, as etcd
// accepts both forms.
func (m *member) flags(more ...string) []string {
	return append(append([]string{
		"--name", m.name, "--data-dir=" + m.dir,
		"--listen-client-urls", m.client, "--advertise-client-urls=" + m.client,
		"-listen-peer-urls", m.peer, "-initial-advertise-peer-urls=" + m.peer,
	}, m.args...), more...)
}

// start starts the process with these arguments and does not wait until it serves.
func (m *member) start(args ...string) {
	m.t.Helper()
	cmd := exec.Command(m.program, args...)
	cmd.Env, cmd.Dir = append(os.Environ(), m.env...), filepath.Dir(m.dir)
	cmd.Stdout = io.Discard // only the log on the standard error counts
	m.process = cluster.StartFor(m.t, cmd)
	m.t.Cleanup(m.process.Kill)
}

var readyMessage = regexp.MustCompile("ready to serve client requests")

// ready waits for etcd's log message that the member serves clients.
func (m *member) ready() {
	m.t.Helper()
	if _, err := m.process.WaitFor(readyMessage); err != nil {
		m.t.Fatalf("%s: %v", m.name, err)
	}
}

// stop stops the process with SIGTERM, as systemd does, and checks that it exits
// without an error.
func (m *member) stop() {
	m.t.Helper()
	if err := m.process.Terminate(); err != nil {
		m.t.Errorf("%s exited with %v", m.name, err)
	}
}

// fails starts the process and checks that it exits with an error and logs a text.
func (m *member) fails(want string, args ...string) {
	m.t.Helper()
	m.start(args...)
	var exit *exec.ExitError
	if err := m.process.Wait(); !errors.As(err, &exit) || !strings.Contains(m.process.Output(), want) {
		m.t.Errorf("%s %q exited with %v, want the message %q", m.name, args, err, want)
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
