// Package registry implements service discovery on a member. All state of the registry is in keys,
// see package servicekey. The registry of each member has three parts:
//   - The mirror is a copy of these keys in memory. The DNS server reads the mirror.
//   - The checker runs health checks, and writes a key (a vote) when the result of a check changes.
//   - The supervisor acts only on the leader. It counts the votes. If most instances of a service
//     fail at once (a mass failure), the supervisor writes copies of the instances, which clients
//     continue to receive.
//
// The parts start when the first key of the registry is written. Until then, the registry uses no
// CPU time.
package registry

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/api/dnsapi"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/kv"
)

// Member is what the service registry needs from the member that runs it. Its methods are safe for
// concurrent use.
type Member interface {
	kv.Store
	Status() kv.Status
	Ready(ctx context.Context) error
	Follow(ctx context.Context) iter.Seq[kv.MembershipView]
	// Done returns a channel that is closed when the member has ended.
	Done() <-chan struct{}
	// Serves reports whether the member serves requests. It is false after the member has stopped,
	// and while it is quarantined because its data differs from that of a majority.
	Serves() bool
	// HasLeader reports whether the member knows a leader, and can store the log entries that the
	// leader sends.
	HasLeader() bool
	Name() string
	Logger() *slog.Logger
	Attempts() *attempts.Tracker
	// Refused counts a refusal of the DNS server for 'concord doctor'.
	Refused(client net.Addr, r *diagnosis.Refusal)
	Limits() kv.Limits
	// LocalMembers returns the member list without a request to other members.
	LocalMembers() []kv.Member
	// ListenAddrs returns the addresses on which the member listens for other members.
	ListenAddrs() []string
	// HasRegistryKeys reports whether a key of the service registry ([servicekey.Root]) exists, or
	// was written since this member started.
	//
	// The channel "written" is closed at the first write of such a key, and "replaced" when a
	// snapshot replaces the state. Call the method again in either case.
	HasRegistryKeys() (exists bool, written, replaced <-chan struct{})
	// IsExpiry reports whether an expired lease or TTL caused the changes of a recent revision.
	IsExpiry(kv.Revision) bool
	// RevisionAt is [kv.Capabilities.RevisionAt].
	RevisionAt(kv.Time) kv.Revision
}

// Config configures a Registry. The zero value is valid.
type Config struct {
	// DNS configures the DNS server; nil means no DNS server. See [Config.SetDNS].
	DNS *dnsapi.Config
	// NoChecks disables health checks on this member. The other members then run all health checks.
	NoChecks bool
	// Excluded lists addresses to which health checks must not connect. The member's peer and DNS
	// addresses need not be listed.
	Excluded []string

	listenDNS func(dnsapi.Config, dnsapi.Source) (dnsServer, error)
}

// dnsServer is a [dnsapi.Server].
type dnsServer interface {
	Addr() netip.AddrPort
	Run(ctx context.Context) error
}

// SetDNS enables the DNS server. No other code refers to the server's implementation. The linker
// can therefore omit it from programs that never call SetDNS.
func (c *Config) SetDNS(dns *dnsapi.Config) {
	c.DNS = dns
	c.listenDNS = func(cfg dnsapi.Config, source dnsapi.Source) (dnsServer, error) {
		server, err := dnsapi.Listen(cfg, source)
		if err != nil {
			return nil, err
		}
		return server, nil
	}
}

// Registry runs on one member.
type Registry struct {
	// Set by Start, then read only.
	member Member
	cfg    Config
	log    *slog.Logger
	mirror *mirror
	dns    dnsServer // nil without a DNS server
	stop   context.CancelFunc

	running sync.WaitGroup
}

// Start starts a registry. The registry ends with the member, or when Close is called. If the port
// of the DNS server is in use, Start logs a warning and continues without a DNS server.
func Start(m Member, cfg Config) (_ *Registry, err error) {
	r := &Registry{member: m, cfg: cfg, log: m.Logger(), mirror: newMirror(m, cfg.DNS != nil)}
	if cfg.DNS != nil {
		dns := *cfg.DNS
		dns.Logger = r.log
		dns.Refused = m.Refused
		if r.dns, err = cfg.listenDNS(dns, dnsSource{r.mirror}); dnsapi.IsPortInUse(err) {
			r.log.Warn(logged.DNSPortInUse, "address", dns.Addr)
		} else if err != nil {
			return nil, err
		} else {
			r.log.Info("serving DNS", "address", r.DNSAddr())
		}
	}
	ctx, stop := context.WithCancel(attempts.NewContext(context.Background(), m.Attempts()))
	r.stop = stop
	r.running.Go(func() {
		defer stop()
		if r.dns != nil {
			r.startDNS(ctx)
		}
		r.run(ctx)
	})
	return r, nil
}

// catchUpTime limits how long the start of the DNS server waits for this member to catch up with
// the cluster. The limit is necessary because a member cannot catch up without a quorum.
const catchUpTime = 2 * time.Second

// startDNS starts the DNS server after the member has caught up, so that a restarted member returns
// no outdated instances. Until then, the queries wait in the sockets.
func (r *Registry) startDNS(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, catchUpTime)
	defer cancel()
	_ = r.member.Ready(limited) // without a quorum, the server uses the state of this member
	exists, _, _ := r.member.HasRegistryKeys()
	r.mirror.loaded.Store(!exists)
	r.running.Go(func() {
		for end := time.Now().Add(catchUpTime); !r.mirror.loaded.Load() && time.Now().Before(end) && retry.Sleep(ctx, time.Millisecond); {
		}
		if err := r.dns.Run(ctx); err != nil && ctx.Err() == nil {
			r.log.Error(logged.DNSFailed, "error", err)
		}
	})
}

// DNSAddr returns the address of the DNS server, or "" if the registry has no DNS server.
func (r *Registry) DNSAddr() string {
	if r.dns == nil {
		return ""
	}
	return r.dns.Addr().String()
}

// Close ends the registry, and waits until its goroutines have ended.
func (r *Registry) Close() {
	r.stop()
	r.running.Wait()
}

// run waits until the store contains a key of the service registry, and then starts the registry's
// goroutines. It returns when ctx ends or the member stops.
func (r *Registry) run(ctx context.Context) {
	for {
		exists, written, replaced := r.member.HasRegistryKeys()
		if exists {
			written, replaced = nil, nil
			r.startParts(ctx)
		}
		select {
		case <-written:
		case <-replaced:
		case <-r.member.Done():
			return
		case <-ctx.Done():
			return
		}
	}
}

func (r *Registry) startParts(ctx context.Context) {
	s := &supervisor{member: r.member, mirror: r.mirror, log: r.log}
	r.running.Go(func() { r.follow(ctx) })
	r.running.Go(func() { s.followLeadership(ctx) })
	r.running.Go(func() { s.run(ctx) })
	c := newChecker(r.member, r.mirror, append([]string{r.DNSAddr()}, r.cfg.Excluded...), r.cfg.NoChecks)
	r.running.Go(func() { c.run(ctx) })
}

const retryPause = 200 * time.Millisecond

// follow updates the mirror until ctx ends.
func (r *Registry) follow(ctx context.Context) {
	keys := keymirror.Prefix(servicekey.Root, kv.Eventual)
	// Disable progress notifications, because they would wake up an idle member. They only help to
	// resume a broken watch, and this local watch is never resumed.
	keys.Watch.Progress = 0
	for wasLogged := false; ; wasLogged = true {
		first := true
		for view, err := range keymirror.Views(ctx, r.member, servicekey.Root, keys) {
			attempts.Record(ctx, "the reading of the service registry", err)
			if err == nil {
				r.mirror.apply(view, first)
				first = false
				continue
			}
			r.mirror.loaded.Store(false)
			if !wasLogged && !errors.Is(err, kv.ErrClosed) {
				r.log.Error("cannot read the service registry; retrying", "error", err)
			}
		}
		if !retry.Sleep(ctx, time.Second) {
			return
		}
	}
}

// signal wakes the goroutine that receives from c. The channel must have a capacity of one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
