package kv

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

const linkAdvice = "check the firewall and the MTU between the peer addresses of these members"

// maxClockOffset is how far the clocks of two members may differ before a problem is reported.
// Clocks that use NTP differ far less. Certificate checks fail only at a far larger difference.
const maxClockOffset = 5 * time.Second

type findings []Finding

func (all *findings) add(kind, subject, next, format string, args ...any) {
	*all = append(*all, NewFinding(kind, subject, fmt.Sprintf(format, args...), next))
}

func (all *findings) find(kind string) *Finding {
	if i := slices.IndexFunc(*all, func(f Finding) bool { return f.Kind == kind }); i >= 0 {
		return &(*all)[i]
	}
	return nil
}

// addEvidence adds the reason why m is unreachable to its finding of the given kind.
func (all *findings) addEvidence(kind string, m *MemberOverview) {
	for i := range *all {
		if f := &(*all)[i]; f.Kind == kind && f.Subject == m.Label() {
			f.Problem += m.evidence()
			f.Next = cmp.Or(m.connectionFault().next, f.Next)
		}
	}
}

// Findings returns the problems in o, the worst first. [Overview.Health] describes the same
// problems.
func (o *Overview) Findings() []Finding {
	all, h := o.details(), o.Health()
	switch asked := o.label(o.Asked); {
	case h.Unknown && o.Commits && o.Asked != o.Leader:
		// The queried member did not get the leader's status, so the state of the other members is
		// unknown. Report a connection problem, and not a lost majority.
		all.add("link", asked, "ask another member; if it gets a report, check the link of "+asked+
			", and otherwise the open files and the load of the leader",
			"%s gets no report from the leader %s, although it hears it", asked, o.label(o.Leader))
		return MergeFindings(all)
	case h.Up <= h.Voters/2 && !o.Commits:
		next := h.Next
		hearsOthers := slices.ContainsFunc(o.Members, func(m MemberOverview) bool {
			hasReported := m.Report != nil || m.LostData || m.Failure != ""
			return m.ID != o.Asked && hasReported
		})
		evidence, remedy := o.unreachableVoters()
		if remedy != "" && all.find("cluster_conflict") == nil {
			next = remedy + "; otherwise " + next
		} else if !hearsOthers {
			next = "if they run, check the link of " + asked + "; otherwise " + next
		}
		all.add("no_majority", "", next, "as seen from %s, %s%s", asked, h.Summary, evidence)
		return MergeFindings(all)
	case !h.Serving() || h.Unknown:
		all.add("leader", "", h.Next, "%s", h.Summary)
	}
	for i := range o.Members {
		m := &o.Members[i]
		if m.Learner && !m.Up() && m.Failure == "" {
			all.addEvidence("learner", m)
		}
		explained := slices.ContainsFunc(all, func(f Finding) bool { return f.Subject == m.Label() && rankOf(f.Kind) < rankOf("member_fault") })
		if m.Learner || m.votes() || explained {
			continue
		}
		kind, evidence := "member_down", m.evidence()
		if m.Failure != "" || m.startedEmpty() {
			kind, evidence = "member_failed", ""
		} else if m.Up() && m.isStarting() {
			kind = "member_fault"
		} else if m.Up() {
			kind, evidence = "member_fault", ""
		}
		next := repairAdvice([]*MemberOverview{m}, h.Serving())
		if remedy := m.connectionFault().next; kind == "member_fault" && m.isStarting() {
			next = remedy
		} else if kind == "member_down" && remedy != "" {
			next = remedy + "; " + removalAdvice(m)
		} else if kind == "member_down" && !strings.Contains(m.requestError(), "refused") {
			next = "check the machine and the link of " + m.Label() + ", and run doctor there; " + removalAdvice(m)
		}
		if kind == "member_down" && all.find("cluster_conflict") != nil {
			next = conflictFirst
		}
		all.add(kind, m.Label(), next, "%s %s%s", m.Label(), silence(m), evidence)
	}
	if links := o.brokenLinks(false); len(links) > 0 {
		all.add("link", "", linkAdvice, "%s", strings.Join(links, "; "))
	}
	return MergeFindings(all)
}

// details returns the problems of the cluster that the summary of [Overview.Health] does not
// mention.
func (o *Overview) details() findings {
	all := slices.Concat(o.dataFindings(), o.keyFindings(), o.clockFindings())
	if links := o.brokenLinks(true); len(links) > 0 {
		all.add("learner", "", linkAdvice, "%s", strings.Join(links, "; "))
	}
	var running []*MemberOverview
	for i := range o.Members {
		m := &o.Members[i]
		all = append(all, m.Findings()...)
		if m.Report == nil {
			continue
		}
		if i > 0 && o.Members[i-1].Name == m.Name && o.Members[i-1].Report != nil {
			all.add("duplicate_name", m.Name, "restart one of them with another name", "two running members have the name %s", m.Name)
		}
		running = append(running, m)
	}
	if versions, users := groupNames(running, func(m *MemberOverview) string { return m.Report.Version }); len(versions) > 1 {
		for i, v := range versions {
			versions[i] += " (" + strings.Join(users[v], ", ") + ")"
		}
		all.add("versions", "", "upgrade the older ones", "the members run versions %s", join(versions, "and"))
	}
	// Drop the findings that call a member unreachable if that member is connected now. They are
	// outdated.
	return MergeFindings(slices.DeleteFunc(all, func(f Finding) bool {
		hasReturned := func(m MemberOverview) bool { return m.Name == f.Subject && m.Connected }
		return (f.Kind == "peer_port" || f.Kind == "unresponsive") && slices.ContainsFunc(o.Members, hasReturned)
	}))
}

// Findings returns the problems that need no comparison with other members.
func (m *MemberOverview) Findings() []Finding {
	var all findings
	name, r := m.Label(), m.Report
	switch {
	case r == nil && strings.Contains(m.requestError(), "x509: certificate has expired"):
		all.add("certificate_expired", name, "replace the peer certificate of "+name+" or its authority, unless a clock is wrong",
			"new connections to %s fail: %s", name, strings.ReplaceAll(m.Err, "\n", "; "))
	case r == nil && strings.Contains(m.requestError(), "same peer TLS settings"):
		all.add("other_secret", name, "use the same peer TLS settings on all members",
			"%s has its own peer certificate, but another member derives its certificate from the cluster secret", name)
	case r == nil && m.Connected && m.Failure == "" && !(m.Learner && m.isStarting()):
		const next = "check its load, its open files, its link for lost packets, and that its peer port accepts new connections"
		all.add("no_report", name, cmp.Or(m.connectionFault().next, next),
			"%s is connected but does not respond: %s", name, strings.ReplaceAll(m.Err, "\n", "; "))
	case r != nil && r.Copy != nil:
		all.add("copy", name, "", "%s is %v", name, r.Copy)
	case m.Learner && (r == nil || m.Unacknowledged):
		all.add("learner", name, repairAdvice([]*MemberOverview{m}, false), "learner %s %s", name, silence(m))
	}
	if r == nil {
		return all
	}
	// Report a full disk, unless the member has sent its own "disk_space" condition. That condition
	// is more precise, because DiskFull is also set if there are too many open files.
	if r.DiskFull && !m.hasCondition("disk_space") {
		all.add("disk_space", name, "free disk space", "the disk of %s is full, so it rejects puts", name)
	}
	if r.DiskStalled && !r.DiskFull {
		all.add("disk_writes", name, "find the cause or replace the disk", "the disk of %s does not finish its writes", name)
	}
	next := "give it more memory and raise its limit, or delete keys"
	if r.MemoryBytes < r.MemoryUsed/4 {
		next = fmt.Sprintf("the keys use only %d of %d MiB, so check the rest of the process, or raise the limit",
			r.MemoryBytes>>20, r.MemoryUsed>>20)
	}
	paused := m.isPaused()
	if paused {
		next = "give it more memory and raise its limit, or delete keys; it returns by itself when the data fits"
	}
	if r.MemoryFull && m.Learner {
		all.add("memory", name, next, "the memory limit of learner %s is reached, so it is not ready and gets no vote", name)
	} else if paused {
		all.add("memory", name, next, "the memory limit of %s is reached, so it does not work, and a spare can replace it", name)
	} else if r.MemoryFull {
		all.add("memory", name, next, "the memory limit of %s is reached, so writes that add data are rejected", name)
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
	if !paused && m.Unacknowledged && m.Behind > precision {
		all.add("behind", name, "check its CPU, disk and link", "%s is %d entries (%v) behind the leader",
			name, m.Lag, m.Behind.Round(precision))
	}
	return append(all, r.Findings...)
}

func (o *Overview) dataFindings() (all findings) {
	const rejoin = "start it with 'concord serve --rejoin', or with 'rejoin: true' in its settings file"
	// Lost writes also cause a data mismatch between members. Do not report that mismatch as a
	// second problem.
	lostWrites := slices.ContainsFunc(o.Members, func(m MemberOverview) bool { return m.hasCondition("lost_writes") })
	for _, a := range o.Alarms {
		subject := "the cluster"
		if a.Member != 0 {
			subject = o.label(a.Member)
		}
		if a == (Alarm{Type: AlarmCorrupt}) {
			all.add("alarm", fmt.Sprint(a.Type, " of ", subject), "start the voters that are down; if the alarm remains, restore a backup, "+
				"or stop all members and run 'concord cluster recover' for the one whose data you trust",
				"alarm %v was raised for %s: no majority of the voters has the same data", a.Type, subject)
		} else if a.Type == AlarmNoSpace {
			all.add("alarm", fmt.Sprint(a.Type, " of ", subject), "the data has reached the storage quota: raise the quota, "+
				"or delete keys and compact the history; then clear the alarm with 'concord alarm clear'",
				"alarm %v was raised for %s", a.Type, subject)
		} else if a.Type != AlarmDataMismatch {
			all.add("alarm", fmt.Sprint(a.Type, " of ", subject), "remove the cause, then clear the alarm with 'concord alarm clear'",
				"alarm %v was raised for %s", a.Type, subject)
		} else if !lostWrites {
			all.add("data_mismatch", subject, "if another voter has returned to an old copy of its disk, only this member has the writes "+
				"since then, so copy its data directory; then stop it and "+rejoin,
				"%s is quarantined because its data differs from that of a majority", subject)
		}
	}
	if a, b := o.differing(); a != nil && !lostWrites {
		all.add("data_mismatch", "", "stop the member with the wrong data and "+rejoin,
			"the data of %s and %s differs after entry %d", a.Label(), b.Label(), a.Report.Applied)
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
			all.add("clock", m.Label(), "synchronize the clocks with NTP", "the clock of %s is %s %s that of %s",
				m.Label(), FormatDuration(offset.Abs().Round(time.Second)), direction, median.Label())
		}
	}
	return all
}
