package bootstrap

import (
	"errors"
	"maps"
	"net"
	"slices"
)

// A new cluster beside an existing one would show its clients an empty store. A process therefore
// waits while a cluster may exist. The signs are:
//
//   - Another process responds that it is starting. It may be loading the data of a cluster.
//   - An address was not tried yet. After a timeout, it is tried again for awaitUnits.
//   - Discovery or the transport has a reason; see [Config.MayExist].
//   - A former member waits for its cluster; see [Machine.seesFormerMember].
//
// A process without data answers queries before it waits for anything, so such processes never wait
// for each other forever.

// ErrStarting is the response of a process that cannot tell yet whether it belongs to a cluster.
// Its text is part of the protocol.
var ErrStarting = errors.New("this member is starting")

// whyClusterMayExist returns the reason for [Input.MayExist], or "". mu must be held.
func (b *Bootstrapper) whyClusterMayExist() string {
	for _, name := range slices.Sorted(maps.Keys(b.targets)) {
		switch t := b.targets[name]; {
		case b.machine.now >= t.awaitedUntil:
		case t.starting:
			return name + " is starting, and may have data"
		default:
			return name + " has not responded yet"
		}
	}
	if b.cfg.MayExist == nil {
		return ""
	}
	return b.cfg.MayExist()
}

// await makes a new cluster wait for the response of t. mu must be held.
func (b *Bootstrapper) await(t *target) { t.awaitedUntil = b.machine.now + awaitUnits*b.cfg.Unit }

// recordResult records the result of a query to t. mu must be held.
func (b *Bootstrapper) recordResult(t *target, err error) {
	t.err = err
	netErr, isNetErr := errors.AsType[net.Error](err)
	switch {
	case err == nil:
		t.starting = false
		t.awaitedUntil = 0
	case errors.Is(err, ErrStarting):
		t.starting = true
		b.await(t)
	case t.starting: // a member closes its port for a moment when it discards its data
	case isNetErr && netErr.Timeout(): // the process may only be slow
	default:
		t.awaitedUntil = 0
	}
}

// skipOtherAddrs ends the wait for all addresses of the process that has sent s. Some of them may
// be in networks that this process cannot reach. mu must be held.
func (b *Bootstrapper) skipOtherAddrs(s *Status) {
	for _, addr := range s.PeerAddrs {
		if t := b.targets[addr]; t != nil && !t.starting {
			t.awaitedUntil = 0
		}
	}
}

// logMayExist logs each new result of whyClusterMayExist. It omits the first moments of the
// bootstrap, in which every address is untried. mu must be held.
func (b *Bootstrapper) logMayExist() {
	reason := b.whyClusterMayExist()
	isNew := reason != "" && reason != b.loggedMayExist
	if isNew && !b.cfg.JoinOnly && b.machine.now >= b.cfg.Unit {
		b.loggedMayExist = reason
		b.cfg.Logger.Info("bootstrap is waiting, because a cluster may exist", "reason", reason)
	}
}
