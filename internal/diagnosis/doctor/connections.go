package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// watchConnections regularly opens a new connection to each other voter. Established connections
// outlive a change of a firewall, address or certificate, and would hide it until a restart.
func (d *Doctor) watchConnections(ctx context.Context) {
	const usualPause = 5 * interval
	for pause := usualPause; d.host.Transport != nil && sleep(ctx, pause); {
		peers := d.fellowVoters(d.host.Transport.Peers(), d.host.Machine.Members())
		errs := make([]error, len(peers))
		var group sync.WaitGroup
		for i, p := range peers {
			group.Go(func() { d.guard("connections", func() { errs[i] = d.probe(ctx, p) }) })
		}
		group.Wait()
		failed := map[uint64]error{}
		pause = usualPause
		for i, err := range errs {
			if err != nil {
				failed[peers[i].ID] = err
				pause = interval
			}
		}
		d.probed.Store(&failed)
	}
}

// fellowVoters returns the peers that vote, provided that this member does. The links of learners
// are not critical, and have the finding "learner".
func (d *Doctor) fellowVoters(peers []transport.PeerStatus, members []kv.Member) []transport.PeerStatus {
	isLearner := func(id kv.MemberID) bool {
		return slices.ContainsFunc(members, func(m kv.Member) bool { return m.ID == id && m.Learner })
	}
	if isLearner(d.host.ID) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(peers), func(p transport.PeerStatus) bool { return isLearner(kv.MemberID(p.ID)) })
}

// probe returns why new connections to a peer fail, unless p.Err or another finding says so.
func (d *Doctor) probe(ctx context.Context, p transport.PeerStatus) (err error) {
	const attempts = 3 // one lost packet can fail an attempt
	if !p.Connected {
		return d.explainSilence(ctx, p.ID, p.Err)
	}
	for range attempts {
		err = d.host.Transport.Probe(ctx, p.ID)
		if isHandshakeTimeout(err) {
			return d.explainSilence(ctx, p.ID, err)
		}
		hasOwnFinding := errors.As(err, new(*net.DNSError)) || posix.LacksDescriptors(err)
		if err == nil || hasOwnFinding || !sleep(ctx, time.Second/2) {
			return nil
		}
	}
	// The peer can have stopped or restarted during the attempts.
	isStillLinked := func(now transport.PeerStatus) bool { return now.ID == p.ID && now.Connected && now.Silent < interval }
	if !slices.ContainsFunc(d.host.Transport.Peers(), isStillLinked) {
		return nil
	}
	return err
}

// failureOf returns why this member cannot connect to a peer that is known to run, or nil.
func (d *Doctor) failureOf(p transport.PeerStatus) error {
	var probed error
	if all := d.probed.Load(); all != nil {
		probed = (*all)[p.ID]
	}
	switch {
	case p.Connected, errors.As(probed, new(*sizeError)):
		return probed
	case isHandshakeTimeout(p.Err): // the finding "unresponsive" describes it
	case p.Inbound, isRejectedByPeer(p.Err):
		return p.Err
	}
	return nil
}

// checkDirections reports why this member cannot connect to running voters. Only this member knows
// the errors. If it can connect to none, it is itself the subject.
func (e *ownExamination) checkDirections(peers []transport.PeerStatus, members []kv.Member) {
	self := e.host.Name
	voters := e.fellowVoters(peers, members)
	failures := map[uint64]error{}
	reachesNone := len(voters) > 1
	for _, p := range voters {
		err := e.failureOf(p)
		failure, isNetwork := errors.AsType[net.Error](err)
		isPacketLoss := isNetwork && failure.Timeout() && lostPercent(e.links[p.ID].packets) > 0 // see checkLinks
		if err != nil && !isPacketLoss {
			failures[p.ID] = err
		} else if p.Connected {
			reachesNone = false
		}
	}
	for _, p := range voters {
		name, err := e.nameOf(kv.MemberID(p.ID).String()), failures[p.ID]
		if err == nil || name == "" {
			continue
		}
		f := e.closed(name, peerPort, err)
		switch {
		case reachesNone && !p.Connected:
			f = e.isolated(err, "%s can connect to no other member, although %s runs", self, name)
		case reachesNone && len(failures) > 1:
			f = e.isolated(err, "%s can open no new connection to any other voter, such as %s", self, name)
		case p.Connected:
			f.Problem = fmt.Sprintf("%s runs, but %s cannot open a new connection to its peer port", name, self)
		}
		e.compareSource(&f, kv.Member{ID: kv.MemberID(p.ID), Name: name}, err)
		if p.Connected {
			diagnosis.AddEvidence(&f, "only the established connections work, and a restart of a member ends them")
		}
		e.all = append(e.all, f)
	}
}

// isolated returns the finding about this member if it can connect to no other.
func (d *Doctor) isolated(err error, format string, args ...any) kv.Finding {
	f := kv.NewFinding(kinds.PeerPort, d.host.Name, fmt.Sprintf(format, args...), d.isolationAdvice(err))
	diagnosis.AddEvidence(&f, "%s", describeFailure(err))
	return f
}

// dialErrors returns why this member is not connected to other voters.
func (d *Doctor) dialErrors() map[kv.MemberID]string {
	if d.host.Transport == nil {
		return nil
	}
	all := map[kv.MemberID]string{}
	for _, p := range d.fellowVoters(d.host.Transport.Peers(), d.host.Machine.Members()) {
		if !p.Connected && p.Err != nil {
			all[kv.MemberID(p.ID)] = shorten(describeFailure(p.Err))
		}
	}
	return all
}

// explainBrokenLinks completes the leader's finding about links between other voters, whose errors
// only these voters know. responses has an entry for each member, which can be nil.
func explainBrokenLinks(f *kv.Finding, members []kv.MemberOverview, responses []*Response) {
	if f.Kind != kinds.Link || f.Subject != "" || f.Ended != 0 {
		return
	}
	for i, from := range members {
		for _, to := range members {
			if r := responses[i]; r != nil && r.DialErrors[to.ID] != "" && slices.Contains(from.Unlinked, to.ID) {
				diagnosis.AddEvidence(f, "from %s: %s", from.Label(), r.DialErrors[to.ID])
			}
		}
	}
}

// checkListener reports a listen address that differs from the advertised one. NAT can translate
// it, so it counts only if this member reaches others, and none of them connects to it.
func (e *ownExamination) checkListener(peers []transport.PeerStatus, members []kv.Member) {
	h := &e.host
	host, port, err := net.SplitHostPort(h.PeerAddr)
	reaches := slices.ContainsFunc(peers, func(p transport.PeerStatus) bool { return p.Connected })
	isReached := slices.ContainsFunc(peers, func(p transport.PeerStatus) bool { return p.Inbound })
	if err != nil || port == "0" || !reaches || isReached {
		return
	}
	mayLeadHere := func(addr string) bool {
		listening, advertised := net.ParseIP(host), net.ParseIP(hostOf(addr))
		isComparable := listening != nil && advertised != nil && !listening.IsUnspecified()
		isOtherIP := isComparable && !listening.Equal(advertised)
		return strings.HasSuffix(addr, ":"+port) && !isOtherIP
	}
	for _, m := range members {
		if m.ID == h.ID && !slices.ContainsFunc(m.PeerAddrs, mayLeadHere) {
			e.add(kinds.Address, h.Name, "let it listen at its peer address, or correct that address or the forwarding of the port",
				"%s listens at %s, but its peer address is %s", h.Name, h.PeerAddr, strings.Join(m.PeerAddrs, " or "))
		}
	}
}
