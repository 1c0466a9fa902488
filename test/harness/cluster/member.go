package cluster

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"

	"github.com/concord-kv/concord/client"
)

// Member is a 'concord serve' process that can be stopped and started again.
type Member struct {
	Name       string
	ClientAddr string
	PeerAddr   string
	DataDir    string
	Program    string
	Args       []string  // of Program
	LogFile    string    // Start appends the output to this file
	Namespace  Namespace // where the process runs

	// BeforeStart can change the command before each start, for example its environment. It may be
	// nil.
	BeforeStart func(*exec.Cmd)

	*Process // nil while the member is stopped
}

// ServeArgs returns the command serve with the member's name, data directory and client address,
// followed by flags.
func (m *Member) ServeArgs(flags ...string) []string {
	return append([]string{"serve", "--name", m.Name, "--data-dir", m.DataDir, "--client-addr", m.ClientAddr}, flags...)
}

// Start starts the process. It does not wait until the member serves requests.
func (m *Member) Start() (err error) {
	cmd := m.Namespace.Command(m.Program, m.Args...)
	if m.BeforeStart != nil {
		m.BeforeStart(cmd)
	}
	m.Process, err = Start(cmd, m.LogFile)
	return err
}

// Kill sends SIGKILL and waits until the process has ended.
func (m *Member) Kill() {
	m.Process.Kill()
	m.Process = nil
}

// Terminate sends SIGTERM and waits until the process has ended. It returns an error if the
// exit code is not 0.
func (m *Member) Terminate() error {
	err := m.Process.Terminate()
	m.Process = nil
	if err != nil {
		return fmt.Errorf("%s ended with an error after SIGTERM: %w", m.Name, err)
	}
	return nil
}

// Leader waits until one of the members is the leader, and returns it.
func Leader(ctx context.Context, c *client.Client, timeout time.Duration, members []*Member) (leader *Member, err error) {
	err = Retry(ctx, timeout, func(ctx context.Context) error {
		for _, m := range members {
			s, err := c.Status(ctx, m.ClientAddr)
			if err == nil && s.Leader != 0 && s.Leader == s.Member {
				leader = m
				return nil
			}
		}
		return errors.New("no member is the leader")
	})
	return leader, err
}
