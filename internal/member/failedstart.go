package member

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/doctor"
	"github.com/concord-kv/concord/internal/member/lifecycle"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/storage/memberfile"
)

// reportedError is the error of a start about which the other members need no further report.
type reportedError struct{ error }

func (e *reportedError) Unwrap() error { return e.error }

// MarkReported returns err in a form for which [WasReported] is true.
func MarkReported(err error) error { return &reportedError{err} }

// WasReported reports whether [Open] or its caller has already dealt with the report of err.
func WasReported(err error) bool { return errors.As(err, new(*reportedError)) }

// reportOpenError reports the final error of [Open].
func reportOpenError(ctx context.Context, cfg Config, err error) error {
	if cfg.hasPeers() && !errors.Is(err, errCopy) && !WasReported(err) {
		ReportFailedStart(ctx, cfg, err.Error())
	}
	return MarkReported(err)
}

// ReportFailedStart tells the voters from the member's last run why it cannot start. If the data
// directory does not name them, it tells the members in cfg. Everyone who may read the status of
// the cluster can read reason.
//
// cfg needs only the data directory and the credentials for other members. The function opens no
// port and changes no file, because the other settings may be wrong.
func ReportFailedStart(ctx context.Context, cfg Config, reason string) {
	addrs := doctor.LastPeerAddrs(cfg.Dir)
	request := lifecycle.FailureRequest{Cause: cause.FailedStartPrefix + reason}
	if len(addrs.Voters) == 0 && cfg.Hooks.Dial == nil { // no doctor runs in a simulated network
		addrs = cfg.namedAddrs()
		request.Name = cfg.Name
	} else if cfg.LeaveOnClose { // the voters no longer list its addresses
		request.Name = cfg.Name
	}
	request.Addrs = addrs.Own
	tellBeforeStart(ctx, cfg, addrs.Voters, request)
}

// namedAddrs returns the peer addresses that c names.
func (c *Config) namedAddrs() (addrs doctor.PeerAddrs) {
	for name, addr := range c.Peers { // the order has no effect
		if name == c.Name {
			addrs.Own = []string{addr}
		} else {
			addrs.Voters = append(addrs.Voters, addr)
		}
	}
	for _, addr := range slices.Concat(c.Cluster.SeedAddrs, c.Cluster.SeedDNS) {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			addr = net.JoinHostPort(strings.Trim(addr, "[]"), strconv.Itoa(defaultPeerPort))
		}
		addrs.Voters = append(addrs.Voters, addr)
	}
	return addrs
}

// tellBeforeStart sends a request for a member that has no transport.
func tellBeforeStart(ctx context.Context, cfg Config, addrs []string, request any) {
	if len(addrs) == 0 || ctx.Err() != nil {
		return
	}
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.Observers = nil
	n := newNode(cfg)
	defer n.resolver.Close()
	if n.initSecurity() != nil {
		return
	}
	n.transport = n.newTransport(memberfile.File{ID: membership.RandomID()}, nil, nil) // for calls only
	ctx, cancel := context.WithTimeout(ctx, 2*peercall.MinUnit)
	defer cancel()
	n.tellAll(ctx, addrs, request)
}

// tellAll sends a report to every address, so that no member keeps an earlier one.
func (n *Node) tellAll(ctx context.Context, addrs []string, request any) {
	var group sync.WaitGroup
	for _, addr := range addrs {
		group.Go(func() { _ = n.callPeer(ctx, addr, request, new(emptyResponse)) }) // only the diagnosis misses a lost report
	}
	group.Wait()
}
