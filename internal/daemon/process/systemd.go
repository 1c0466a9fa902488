package process

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/server/pages"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/sys/redact"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// Systemd reports the state of a member to systemd, for units with Type=notify or WatchdogSec. See
// sd_notify(3) and sd_watchdog_enabled(3).
type Systemd struct {
	socket   string        // empty if systemd expects no reports
	watchdog time.Duration // 0 means no watchdog
	Reload   func() error  // reads the files of the member again at SIGHUP; nil leaves the signal alone
	state    atomic.Pointer[memberState]
	started  bool // the member was ready
}

// memberState contains the liveness and readiness checks of the member.
type memberState struct {
	checks interface {
		Live(ctx context.Context) error
		Ready(ctx context.Context) error
	}
}

// NewSystemd reads the socket and the watchdog interval of systemd from the environment.
func NewSystemd() *Systemd {
	s := &Systemd{socket: os.Getenv("NOTIFY_SOCKET")}
	usec, err := strconv.ParseInt(os.Getenv("WATCHDOG_USEC"), 10, 64)
	if pid := os.Getenv("WATCHDOG_PID"); err == nil && (pid == "" || pid == strconv.Itoa(os.Getpid())) {
		s.watchdog = time.Duration(usec) * time.Microsecond
	}
	return s
}

// runningMember is a member that serves requests.
type runningMember struct {
	*server.Server
	node *concord.Node
}

const progressTimeout = 5 * time.Second

// Live returns an error if local reads fail or the Raft loop does not respond. Neither check
// depends on other members, so restarting this member can solve the problem.
func (m runningMember) Live(ctx context.Context) error {
	if err := m.Server.Live(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()
	return m.node.Responds(ctx)
}

const (
	// startExtension is the extra start time that a member repeatedly requests from systemd until
	// the member is ready.
	startExtension = time.Minute
	// reportInterval is the time between two reports to systemd once the member is ready.
	reportInterval = 10 * time.Second
)

// Start sends the state of the member to systemd until ctx ends or stop is called.
func (s *Systemd) Start(ctx context.Context, log *slog.Logger) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	hangup, restore := make(chan os.Signal, 1), func() {}
	if s.Reload != nil {
		signal.Notify(hangup, syscall.SIGHUP)
		// From here on, SIGHUP reloads the settings. So disable the handler that makes 'concord
		// init --start' and 'concord join' exit on SIGHUP.
		restore = childprocess.ReleaseHangup()
	}
	go func() {
		defer close(ended)
		timer := time.NewTimer(0)
		defer timer.Stop()
		for {
			select {
			case <-ctx.Done():
				s.notify("STOPPING=1")
				return
			case <-hangup:
				s.handleReload(log)
			case <-timer.C:
				if s.socket != "" {
					timer.Reset(s.report(ctx))
				}
			}
		}
	}()
	return func() {
		cancel()
		<-ended
		restore()
		signal.Stop(hangup)
	}
}

// report sends the state of the member to systemd once and returns the time until the next report.
func (s *Systemd) report(ctx context.Context) time.Duration {
	m := s.state.Load()
	if m == nil {
		return time.Millisecond
	}
	if s.started && m.checks.Live(ctx) == nil {
		s.notify("WATCHDOG=1")
	}
	status := "STATUS=ready"
	err := m.checks.Ready(ctx)
	if err != nil {
		status = "STATUS=" + strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	switch {
	case s.started:
		s.notify(status)
	case err != nil && !failedCheck(err, operatorChecks...) && !errors.Is(err, concord.ErrClusterConflict):
		s.notify(status, fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", startExtension.Microseconds()))
		return time.Second / 4
	default:
		s.notify(status, "READY=1")
		s.started = true
	}
	if s.watchdog > 0 {
		return min(reportInterval, s.watchdog/3)
	}
	return reportInterval
}

// handleReload handles SIGHUP.
func (s *Systemd) handleReload(log *slog.Logger) {
	if s.started {
		s.notify("RELOADING=1", fmt.Sprintf("MONOTONIC_USEC=%d", MonotonicTime().Microseconds()))
	}
	if err := s.Reload(); err != nil {
		log.Error(logged.HangupInvalid,
			"error", err, "cause", redact.Message(err))
	} else {
		log.Info(logged.HangupReloaded)
	}
	if s.started {
		s.notify("READY=1")
	}
}

// operatorChecks lists the /readyz checks that only an operator can fix. The member tells systemd
// that it is ready even if they fail, so that 'systemctl start' does not hang.
var operatorChecks = []string{"memory", "disk_space"}

func failedCheck(err error, names ...string) bool {
	failed, ok := errors.AsType[*pages.CheckError](err)
	return ok && slices.Contains(names, failed.Check)
}

// Ready returns nil if the member is ready. Otherwise the error says why not, for example which
// members are missing for a quorum.
func (m runningMember) Ready(ctx context.Context) error {
	err := m.Server.Ready(ctx)
	// In etcd-compatible mode, /readyz fails on a learner. Use the node's own readiness check
	// instead. Otherwise 'systemctl start' would never return for a learner that is never promoted.
	if failedCheck(err, pages.LearnerCheck) {
		ctx, cancel := context.WithTimeout(ctx, progressTimeout)
		defer cancel()
		err = m.node.Ready(ctx)
	}
	if err == nil {
		return nil
	}
	for _, c := range m.node.Conditions() {
		switch {
		case c.Name == "cluster_conflict" && !c.Minor:
			return &kv.Error{Code: kv.FailedPrecondition, Message: c.Reason + "; " + c.Next, Err: concord.ErrClusterConflict}
		case c.Name == "leader" && c.Reason != "":
			err = errors.New(c.Reason)
		}
	}
	return err
}

// notify sends assignments such as READY=1 to systemd. It ignores errors: systemd is optional.
func (s *Systemd) notify(assignments ...string) {
	if s.socket == "" {
		return
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: s.socket, Net: "unixgram"})
	if err == nil {
		_, _ = conn.Write([]byte(strings.Join(assignments, "\n")))
		_ = conn.Close()
	}
}
