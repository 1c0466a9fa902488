package kv

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
)

const linkAdvice = "check the firewall and the MTU between the peer addresses of these members, and their routes ('ip route get')"

// maxClockOffset is how far the clocks of two members may differ before a problem is reported.
// Clocks that use NTP differ far less. Certificate checks fail only at a far larger difference.
const maxClockOffset = 5 * time.Second

type findings []Finding

// add returns the new finding, which is valid until the next call.
func (all *findings) add(kind, subject, next, format string, args ...any) *Finding {
	*all = append(*all, NewFinding(kind, subject, fmt.Sprintf(format, args...), next))
	return &(*all)[len(*all)-1]
}

func (f *Finding) advise(s step) {
	f.Next = s.text
	f.Command = s.command
}

// step returns the advice of f, whose sentences can be complete.
func (f *Finding) step() step { return step{text: cmp.Or(f.Step, f.Next), command: f.Command} }

func (all *findings) find(kind string) *Finding {
	if i := slices.IndexFunc(*all, func(f Finding) bool { return f.Kind == kind }); i >= 0 {
		return &(*all)[i]
	}
	return nil
}

// Findings returns the problems in o, the worst first. [Overview.Health] describes the same
// problems.
func (o *Overview) Findings() []Finding { return withSentences(o.findings()) }

func (o *Overview) findings() []Finding {
	all := o.details()
	h, next := o.health()
	switch asked := o.label(o.Asked); {
	case h.Unknown && o.Commits && o.Asked != o.Leader:
		// The queried member did not get the leader's status, so the state of the other members is
		// unknown. Report a connection problem, and not a lost majority.
		all.add(kinds.Link, asked, "ask another member; if it gets a report, check the link of "+asked+
			", and otherwise the open files and the load of the leader",
			"%s gets no report from the leader %s, although it hears it", asked, o.label(o.Leader))
		return MergeFindings(all)
	case h.Up <= h.Voters/2 && !o.Commits:
		o.addLostMajority(&all, &h, next)
		return MergeFindings(all)
	case !h.Serving() || h.Unknown:
		all.add(kinds.Leader, "", "", "%s", h.Summary).advise(next)
	}
	for i := range o.Members {
		m := &o.Members[i]
		explained := slices.ContainsFunc(all, func(f Finding) bool {
			return f.Subject == m.Label() && rankOf(f.Kind) < rankOf(kinds.MemberFault)
		})
		if !m.Learner && !m.votes() && !explained {
			all.addAbsentVoter(m, h.Serving())
		}
	}
	if links := o.brokenLinks(false); len(links) > 0 {
		all.add(kinds.Link, "", linkAdvice, "%s", strings.Join(links, "; "))
	}
	return MergeFindings(all)
}

func (o *Overview) addLostMajority(all *findings, h *Health, next step) {
	asked, hasConflict := o.label(o.Asked), all.find(kinds.ClusterConflict) != nil
	hearsOthers := slices.ContainsFunc(o.Members, func(m MemberOverview) bool {
		hasReported := m.Report != nil || m.LostData || m.Failure != ""
		return m.ID != o.Asked && hasReported
	})
	evidence, remedy := o.unreachableVoters()
	f := all.add(kinds.NoMajority, "", "", "as seen from %s, %s", asked, h.Summary)
	f.advise(next)
	f.Evidence = evidence
	switch {
	case hasConflict:
	case remedy != "":
		f.Next = remedy + "; otherwise " + next.text
	case !hearsOthers:
		f.Cause = cause.CutOff
		f.Next = "if they run, check the link of " + asked + "; otherwise " + next.text
	}
}

func (all *findings) addAbsentVoter(m *MemberOverview, hasMajority bool) {
	kind := kinds.MemberDown
	if m.Failure != "" || m.startedEmpty() {
		kind = kinds.MemberFailed
	} else if m.Up() {
		kind = kinds.MemberFault
	}
	hasConflict, fault := all.find(kinds.ClusterConflict) != nil, m.connectionFault()
	f := all.add(kind, m.Label(), "", "%s %s", m.Label(), silence(m))
	f.advise(repairAdvice([]*MemberOverview{m}, hasMajority))
	switch {
	case cause.IsFailedStart(m.Failure):
		f.Cause = cause.FailedStart
	case kind == kinds.MemberFault && m.isStarting():
		m.explain(f)
		f.advise(step{text: fault.Next})
	case kind == kinds.MemberDown:
		m.explain(f)
		if hasConflict {
			f.advise(step{text: conflictFirst})
		} else if m.mayBeRestarting() {
			f.awaitRestart()
		} else if fault.Cause == cause.Refused { // the machine is there, so a removal does not apply
			f.advise(step{text: startAdvice(m.Label())})
		} else {
			f.advise(orRemove(cmp.Or(fault.Next, "check the machine and the link of "+m.Label()+", and run doctor there"), m))
		}
	}
}

func (all *findings) addAbsentLearner(m *MemberOverview) {
	f := all.add(kinds.Learner, m.Label(), "", "learner %s %s", m.Label(), silence(m))
	f.advise(repairAdvice([]*MemberOverview{m}, false))
	if m.Up() || m.Failure != "" {
		return
	}
	m.explain(f)
	if remedy := m.connectionFault().Next; remedy != "" {
		f.advise(step{text: remedy})
	}
	if m.mayBeRestarting() {
		f.awaitRestart()
	}
}

// awaitRestart changes the finding about a stopped member, which needs no action yet.
func (f *Finding) awaitRestart() {
	f.Severity = SeverityInfo
	f.advise(step{text: "unless it is restarting, " + startAdvice(f.Member)})
}

func (all *findings) addFullMemory(m *MemberOverview) {
	format := "the memory limit of %s is reached, so writes that add data are rejected"
	if m.Learner {
		format = "the memory limit of learner %s is reached, so it is not ready and gets no vote"
	} else if m.isPaused() {
		format = "the memory limit of %s is reached, so it does not work until it has room, and a spare can replace it"
	}
	f := all.add(kinds.Memory, m.Label(), "", format, m.Label())
	f.Evidence = fmt.Sprintf("the data uses %d MiB, and the whole process %d MiB", m.Report.MemoryBytes>>20, m.Report.MemoryUsed>>20)
	f.advise(m.memoryAdvice())
}

// details returns the problems of the cluster that the summary of [Overview.Health] does not
// mention.
func (o *Overview) details() findings {
	all := slices.Concat(o.dataFindings(), o.keyFindings(), o.clockFindings())
	if links := o.brokenLinks(true); len(links) > 0 {
		all.add(kinds.Learner, "", linkAdvice, "%s", strings.Join(links, "; "))
	}
	var running []*MemberOverview
	for i := range o.Members {
		m := &o.Members[i]
		all = append(all, m.findings()...)
		if m.Report == nil {
			continue
		}
		if i > 0 && o.Members[i-1].Name == m.Name && o.Members[i-1].Report != nil {
			all.add(kinds.DuplicateName, m.Name, "restart one of them with another name", "two running members have the name %s", m.Name)
		}
		running = append(running, m)
	}
	if versions, users := groupNames(running, func(m *MemberOverview) string { return m.Report.Version }); len(versions) > 1 {
		for i, v := range versions {
			versions[i] += " (" + strings.Join(users[v], ", ") + ")"
		}
		all.add(kinds.Versions, "", "upgrade the older ones", "the members run versions %s", join(versions, "and"))
	}
	// Drop the findings that call a member unreachable if that member is connected now. They are
	// outdated.
	return MergeFindings(slices.DeleteFunc(all, func(f Finding) bool {
		hasReturned := func(m MemberOverview) bool { return m.Name == f.Subject && m.Connected }
		return (f.Kind == kinds.PeerPort || f.Kind == kinds.Unresponsive) && slices.ContainsFunc(o.Members, hasReturned)
	}))
}

// Findings returns the problems that need no comparison with other members.
func (m *MemberOverview) Findings() []Finding { return withSentences(m.findings()) }

func (m *MemberOverview) findings() []Finding {
	var all findings
	name, r := m.Label(), m.Report
	switch {
	case r == nil && cause.IsExpiredCertificate(m.requestError()):
		all.add(kinds.CertificateExpired, name, "replace the peer certificate of "+name+" or its authority, unless a clock is wrong",
			"new connections to %s fail: %s", name, strings.ReplaceAll(m.Err, "\n", "; "))
	case r == nil && cause.IsOtherPeerTLS(m.requestError()):
		all.add(kinds.OtherSecret, name, "use the same peer TLS settings on all members",
			"%s has its own peer certificate, but another member derives its certificate from the cluster secret", name)
	case r == nil && m.Connected && m.Failure == "" && !(m.Learner && m.isStarting()):
		next := "check the load and the open files of " + name + ", its link for lost packets, " +
			"and that its peer port accepts new connections; if the address is wrong, correct --peer-advertise of " + name
		m.explain(all.add(kinds.NoReport, name, cmp.Or(m.connectionFault().Next, next), "%s is connected but does not respond", name))
	case r != nil && r.Copy != nil:
		all.add(kinds.Copy, name, "", "%s is %v", name, r.Copy)
	case m.Learner && (r == nil || m.Unacknowledged):
		all.addAbsentLearner(m)
	}
	if r == nil {
		return all
	}
	// Report a full disk, unless the member has sent its own "disk_space" condition. That condition
	// is more precise, because DiskFull is also set if there are too many open files.
	if r.DiskFull && !m.hasCondition("disk_space") {
		all.add(kinds.DiskSpace, name, "free disk space", "the disk of %s is full, so it rejects puts", name)
	}
	if r.DiskStalled && !r.DiskFull {
		all.add(kinds.DiskWrites, name, "find the cause or replace the disk", "the disk of %s does not finish its writes", name)
	}
	if r.MemoryFull {
		all.addFullMemory(m)
	}
	for _, c := range r.Wrong {
		subject := name
		if c.Name == "cluster_conflict" || c.Name == "address" { // one finding stands for all members
			subject = ""
		}
		if c.Name != "caught_up" && c.Name != "memory" && (c.Name != "disk_writes" || !r.DiskFull) {
			all.add(c.Name, subject, c.Next, "%s: %s", name, c.Reason)
		}
	}
	// The leader decides whether a member keeps up. This finding only adds the measured lag.
	const precision = 100 * time.Millisecond
	if !m.isPaused() && m.Unacknowledged && m.Behind > precision {
		all.add(kinds.Behind, name, "check its CPU, disk and link", "%s is %d entries (%v) behind the leader",
			name, m.Lag, m.Behind.Round(precision))
	}
	return append(all, r.Findings...)
}

func (o *Overview) dataFindings() (all findings) {
	const clearAlarm = "concord alarm clear"
	// Lost writes also cause a data mismatch between members. Do not report that mismatch as a
	// second problem.
	lostWrites := slices.ContainsFunc(o.Members, func(m MemberOverview) bool { return m.hasCondition("lost_writes") })
	for _, a := range o.Alarms {
		subject := "the cluster"
		if a.Member != 0 {
			subject = o.label(a.Member)
		}
		if a == (Alarm{Type: AlarmCorrupt}) {
			all.add(kinds.Alarm, fmt.Sprint(a.Type, " of ", subject), "start the voters that are down; if the alarm remains, restore a backup, "+
				"or stop all members and recover the cluster from the one whose data you trust",
				"alarm %v was raised for %s: no majority of the voters has the same data", a.Type, subject).Command = recoverCommand
		} else if a.Type == AlarmNoSpace {
			all.add(kinds.Alarm, fmt.Sprint(a.Type, " of ", subject), "the data has reached the storage quota: raise the quota, "+
				"or delete keys and compact the old revisions; then clear the alarm",
				"alarm %v was raised for %s", a.Type, subject).Command = clearAlarm
		} else if a.Type != AlarmDataMismatch {
			all.add(kinds.Alarm, fmt.Sprint(a.Type, " of ", subject), "remove the cause, then clear the alarm",
				"alarm %v was raised for %s", a.Type, subject).Command = clearAlarm
		} else if !lostWrites {
			all.add(kinds.DataMismatch, subject, "if another voter has returned to an old copy of its disk, only this member has the writes "+
				"since then, so copy its data directory; then stop it and "+rejoinAdvice,
				"%s is quarantined because its data differs from that of a majority", subject).Command = rejoinCommand
		}
	}
	if a, b := o.differing(); a != nil && !lostWrites {
		all.add(kinds.DataMismatch, "", "stop the member with the wrong data and "+rejoinAdvice,
			"the data of %s and %s differs after entry %d", a.Label(), b.Label(), a.Report.Applied).Command = rejoinCommand
	}
	return all
}

// clockFindings reports the members whose clock differs too much from the median of the members'
// clocks.
func (o *Overview) clockFindings() (all findings) {
	known := slices.DeleteFunc(slices.Clone(o.Members), func(m MemberOverview) bool { return m.Clock == nil })
	slices.SortStableFunc(known, func(a, b MemberOverview) int { return cmp.Compare(*a.Clock, *b.Clock) })
	for _, m := range known {
		median, direction := &known[len(known)/2], "ahead of"
		offset := *m.Clock - *median.Clock
		if offset < 0 {
			direction = "behind"
		}
		if offset.Abs() > maxClockOffset {
			all.add(kinds.Clock, m.Label(), "synchronize the clocks with NTP", "the clock of %s is %s %s that of %s",
				m.Label(), FormatDuration(offset.Abs().Round(time.Second)), direction, median.Label())
		}
	}
	return all
}
