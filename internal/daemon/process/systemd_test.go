//go:build linux

package process

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// fixedChecks returns the same results of the health checks at each call.
type fixedChecks struct{ live, ready error }

func (c fixedChecks) Live(context.Context) error  { return c.live }
func (c fixedChecks) Ready(context.Context) error { return c.ready }

// TestWatchdogRequiresProgress checks that only a member that makes progress reports to the
// watchdog, even if it is not ready.
func TestWatchdogRequiresProgress(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	s := &Systemd{socket: path, watchdog: time.Second, started: true}
	for _, c := range []struct {
		checks fixedChecks
		want   string
	}{
		{fixedChecks{live: errors.New("no progress"), ready: errors.New("no progress")}, "STATUS=no progress"},
		{fixedChecks{ready: errors.New("no leader")}, "WATCHDOG=1STATUS=no leader"},
		{fixedChecks{}, "WATCHDOG=1STATUS=ready"},
	} {
		s.state.Store(&memberState{c.checks})
		s.report(t.Context())
		s.notify("END")
		got := ""
		for b := make([]byte, 4096); !strings.HasSuffix(got, "END"); {
			n, err := conn.Read(b)
			if err != nil {
				t.Fatal(err)
			}
			got += string(b[:n])
		}
		got = strings.TrimSuffix(got, "END")
		if got != c.want {
			t.Errorf("%+v: systemd received %q, want %q", c.checks, got, c.want)
		}
	}
}
