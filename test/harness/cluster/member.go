package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/concord-kv/concord/client"
)

// Member is a 'concord serve' process that can be stopped and started again.
type Member struct {
	Name       string
	ClientAddr string
	Program    string
	Args       []string  // of Program
	LogFile    string    // Start appends the output to this file
	Namespace  Namespace // where the process runs

	*Process // nil while the member is stopped
}

// Start starts the process. It does not wait until the member serves requests.
func (m *Member) Start() (err error) {
	m.Process, err = Start(m.Namespace.Command(m.Program, m.Args...), m.LogFile)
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
