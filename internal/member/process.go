package member

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/doctor"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/kv"
)

// Process describes the process of a member that tells the others how its runs end.
type Process struct {
	// Shared is true if the process belongs to an application, which also owns the crash output.
	Shared bool
	// NextStartFault returns why the next start would fail, or "". It can be nil. The result must
	// contain no secret.
	NextStartFault func() string
	// OnLoading is called before the member reads its snapshot and its log. It can be nil.
	OnLoading func()
}

func (c *Config) reportLoading() {
	if p := c.Host.Process; p != nil && p.OnLoading != nil {
		p.OnLoading()
	}
}

// reportIfDiskHangs reports a failed start unless done is called soon.
func reportIfDiskHangs(ctx context.Context, cfg Config) (done func()) {
	const limit = 10 * time.Second
	if cfg.Host.Process == nil {
		return func() {}
	}
	timer := time.AfterFunc(limit, func() {
		ReportFailedStart(ctx, cfg, "the file system of its data directory has not responded for "+limit.String())
	})
	return func() { timer.Stop() }
}

// watchProcess reports a crash of the previous process, and prepares the report about this one. It
// must precede the loading of the data, during which a member without enough memory crashes again.
func (n *Node) watchProcess(ctx context.Context, id uint64) {
	p := n.cfg.Host.Process
	if p == nil {
		return
	}
	n.closing.announce = func() {
		signal := stopSignal(ctx)
		if ctx.Err() != nil && signal != "" && !p.Shared {
			n.log.Info("member stops on request", "signal", signal)
		} else if ctx.Err() != nil && !p.Shared {
			n.log.Info("member stops on request")
		}
		if ctx.Err() != nil && n.transport != nil && !n.hasEnded() {
			n.announceStop(p, signal)
		}
	}
	crash, end := n.record.WatchProcess(n.cfg.Dir, p.Shared)
	n.onClose("crash output", func() error {
		failure := n.closing.failed
		if errors.Is(failure, ErrRemoved) || errors.Is(failure, errCopy) || kv.CodeOf(failure) == kv.DataLoss {
			failure = nil // the next start deals with these itself
		}
		end(failure)
		return nil
	})
	if crash == nil {
		return
	}
	notice := reports.Notice{Member: id, Text: "at its last start, it reported that " + crash.Cause, AtStart: true, IsFailure: crash.Recurs}
	if crash.Recurs {
		notice.Text += "; " + crash.Next
	}
	cfg := n.cfg
	n.background("crash report", func(ctx context.Context) {
		tellBeforeStart(ctx, cfg, doctor.LastPeerAddrs(cfg.Dir).Voters, notice)
	})
}

// stopSignal returns the signal that has ended ctx, or "". Package signal reveals it only as text.
func stopSignal(ctx context.Context) string {
	names := map[string]string{"terminated signal received": "SIGTERM", "interrupt signal received": "SIGINT"}
	return names[fmt.Sprint(context.Cause(ctx))]
}

// announceStop tells the connected voters that the member stops on request. It adds a fault of its
// files, because a start without the settings or the secret can authenticate no report.
func (n *Node) announceStop(p *Process, signal string) {
	limit := peercall.Unit(n.cfg.ElectionTimeout) / 2
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	notice := reports.Notice{Member: uint64(n.id), Text: cause.StoppedProcess}
	if p.Shared {
		notice.Text = cause.StoppedByProgram
	} else if signal != "" {
		notice.Text += " after a signal: " + signal
	}
	if fault := p.faultWithin(limit / 2); fault != "" {
		notice.Text = "it has stopped with files that may prevent its start: " + fault
	}
	var addrs []string
	voters := n.replica.Status().Voters
	for _, peer := range n.transport.Peers() {
		if peer.Connected && slices.Contains(voters, peer.ID) {
			addrs = append(addrs, peer.Addr)
		}
	}
	n.tellAll(ctx, addrs, notice)
}

// faultWithin calls NextStartFault. A file that does not respond must not prevent the stop.
func (p Process) faultWithin(limit time.Duration) string {
	if p.NextStartFault == nil {
		return ""
	}
	result := make(chan string, 1)
	go func() { result <- p.NextStartFault() }()
	select {
	case fault := <-result:
		return fault
	case <-time.After(limit):
		return ""
	}
}
