package kv

import (
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/sentence"
	"github.com/concord-kv/concord/internal/text/quote"
)

// step is advice, with the command for its last clause, if there is one.
type step struct{ text, command string }

const (
	rejoinAdvice   = "start it with 'rejoin: true' in its settings file, or with --rejoin"
	rejoinCommand  = "concord serve --rejoin USUAL-FLAGS"
	recoverCommand = "concord cluster recover DIR"
)

func (s step) String() string { return sentence.Next(s.text, s.command) }

// orRemove returns a remedy for an absent member, with its removal as the last resort.
func orRemove(remedy string, m *MemberOverview) step {
	return step{text: remedy + "; if the machine is gone for good, remove it", command: quote.Command("concord cluster remove", m.Label())}
}

// memoryAdvice follows the measurement, because the program that embeds a member can use its
// memory.
func (m *MemberOverview) memoryAdvice() step {
	if m.Report.MemoryBytes < m.Report.MemoryUsed/4 {
		return step{text: "the data is not the cause, so check the rest of the process, or raise the limit"}
	}
	return step{text: "give it more memory and raise its limit, or delete keys from the largest prefixes", command: "concord du"}
}

// restartAdvice returns the steps that make m run again. NAME stands for the member.
func (m *MemberOverview) restartAdvice(hasMajority bool) step {
	if m.Failure == "" {
		return step{text: "start NAME again"}
	}
	remedy, isDamaged := cause.RemedyFor(m.Failure)
	next := remedy + ", and start NAME again"
	switch {
	case isDamaged && !hasMajority:
		next += ", but keep the damaged data unless a majority serves"
	case isDamaged && cause.OffersRejoin(m.Failure):
		return step{text: next + "; if the damage remains, " + rejoinAdvice, command: rejoinCommand}
	case remedy == cause.DiskRemedy && hasMajority:
		return orRemove(next, m)
	case cause.IsRedacted(m.Failure):
		next += "; doctor on its machine, or its log, shows the hidden values"
	}
	return step{text: next}
}

func repairAdvice(failed []*MemberOverview, hasMajority bool) step {
	m := failed[0]
	isCause := func(c Condition) bool {
		return c.Name == "disk_writes" || c.Name == "disk_space" || c.Name == "memory" && !c.Minor
	}
	if m.Report != nil {
		i := slices.IndexFunc(m.Report.Wrong, isCause)
		if i >= 0 && m.Report.Wrong[i].Name == "memory" {
			advice := m.memoryAdvice()
			return step{text: m.Label() + ": " + advice.text, command: advice.command}
		}
		if i >= 0 {
			return step{text: m.Label() + ": " + m.Report.Wrong[i].Next}
		}
	}
	switch verdict := cause.OfVerdict(m.Fault); {
	case m.startedEmpty():
		return step{text: "check the volume of " + m.Label() + "; it joins as a new member, and copies the data"}
	case m.Failure != "":
		restart := m.restartAdvice(hasMajority)
		return step{text: strings.ReplaceAll(restart.text, "NAME", m.Label()), command: restart.command}
	case verdict == cause.Quarantined:
		return step{text: "keep the data directory of " + m.Label() + ", and see the finding about its data"}
	case verdict == cause.MemoryLimit:
		return step{text: "give " + m.Label() + " more memory and raise its limit, or delete keys"}
	case verdict == cause.Silent && m.Up():
		return step{text: "check whether the process of " + m.Label() + " is paused, and its link to the leader"}
	case verdict == cause.BadLink:
		return step{text: "check the network interfaces, the bandwidth, the firewall and the MTU between the leader and " + m.Label()}
	case m.Report != nil && verdict == cause.BehindLeader: // a member reports the faults of its disk itself
		return step{text: "check the link of " + m.Label() + " for lost packets and congestion; it reports no fault of its disk"}
	case m.Up() && len(m.PeerAddrs) == 0:
		return step{text: "check the disk of " + m.Label()}
	case m.Up():
		return step{text: fmt.Sprintf("check the disk of %s, and that the other members can connect to %s", m.Label(), join(m.PeerAddrs, "or"))}
	}
	stopped := slices.DeleteFunc(slices.Clone(failed), (*MemberOverview).Up) // a member without enough memory may not start again
	return orRemove(startAdvice(join(names(stopped), "and")), m)
}

func startAdvice(members string) string {
	return "start " + members + " again; if that fails, run doctor on its machine as its user (root for the service), or read its log"
}
