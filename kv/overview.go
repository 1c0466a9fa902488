package kv

import (
	"fmt"
	"time"
)

// Overview describes all members of a cluster. It consists of the reports that one
// member collected.
type Overview struct {
	Cluster ClusterID
	// Asked is the member that collected the reports.
	Asked MemberID
	// Leader is the leader according to the report with the newest term, or 0 if there is no
	// leader.
	Leader MemberID
	Term   Term
	// Unconfirmed is true if no working leader has sent its [MemberReport]. It is then unknown how
	// many voters can fail, because only the leader knows this.
	Unconfirmed bool
	// Tolerance is the number of voters that can fail while the cluster can still commit entries.
	// The leader computes this number, and takes broken network links between the voters into
	// account. Tolerance is -1 if the leader cannot commit, and nil if the leader has not reported
	// the number.
	Tolerance *int
	// Commits is true if the leader is known to have a majority, so that it can commit entries.
	// This can be true even if some members sent no [MemberReport], or some voters do not work
	// properly.
	Commits bool
	// Members contains the members of the cluster, sorted by name and ID.
	Members []MemberOverview
	Alarms  []Alarm
}

// MemberOverview describes one member in an [Overview].
type MemberOverview struct {
	Member
	// Report is the report of the member. If the member did not respond, Report is nil
	// and Err contains the reason.
	Report *MemberReport
	Err    string
	// Connected is true if the member is the leader or connected to the leader.
	Connected bool
	// Unacknowledged is true if the member does not work properly. Either it fails to receive,
	// store or apply log entries in time, or it has lost its data directory. Do not count on such a
	// voter for a majority, even if it still sends a [MemberReport].
	Unacknowledged bool
	// Fault is the reason why [MemberOverview.Unacknowledged] is true, such as "has a full disk".
	Fault string
	// Unlinked contains the voters with which this member cannot exchange messages, although both
	// they and this member are working.
	Unlinked []MemberID
	// Failure is the error that stopped the member. It is known only if the member could send it to
	// another member.
	Failure string
	// LostData is true if the data directory of the member is gone. It is also true if the member's
	// machine asks to join the cluster again with an empty data directory.
	LostData bool
	// Silent is the time since any reporting member last received a message from this member. It is
	// 0 if this member itself sent a report, or if the time is unknown.
	Silent time.Duration
	// RoundTrip is the last measured round-trip time between the leader and this
	// member, or 0 if it is unknown. It is also 0 for the leader.
	RoundTrip time.Duration
	// Lag is the number of committed entries that the member has not applied. Behind is the time
	// since the first of these entries was committed. Both are 0 if there is no leader. A small lag
	// is normal under load, because the members report at slightly different times.
	Lag    Index
	Behind time.Duration
	// OtherSecret is true if the process at this member's address uses a secret that differs from
	// this cluster's.
	OtherSecret bool
	// Clock is the clock offset of the member, or nil if unknown. It is positive if the member is
	// ahead of the member that collected the reports ([Overview.Asked]).
	Clock *time.Duration
}

// Up reports whether the member responded or is connected to the leader.
func (m *MemberOverview) Up() bool { return m.Report != nil || m.Connected }

// votes reports whether the member is healthy enough to count towards a majority. It checks only
// the health, so it can also be true for a learner.
func (m *MemberOverview) votes() bool {
	if !m.Up() || m.Unacknowledged || m.isPaused() {
		return false
	}
	return m.Report == nil || !m.Report.DiskStalled
}

// isPaused reports whether the member has stopped working for lack of memory.
func (m *MemberOverview) isPaused() bool {
	return m.Report != nil && m.Report.MemoryFull && m.Report.Blocked
}

// startedEmpty reports whether the member was replaced by a process with an empty data directory:
// its data is lost, and it sent no report.
func (m *MemberOverview) startedEmpty() bool { return m.LostData && m.Report == nil }

// Label returns the name of the member, or its ID if it has no name.
func (m *MemberOverview) Label() string {
	if m.Name != "" {
		return m.Name
	}
	return m.ID.String()
}

// MemberReport is the report of a member about itself.
type MemberReport struct {
	Status
	// Zone is the zone with which the member was started. The member list has it only after the
	// member has published it.
	Zone string `json:",omitempty"`
	// UpTime is the time since the start of the member.
	UpTime time.Duration
	// LogWrite is the 99th percentile of the log write latency in the last minute, or 0
	// if there were no writes.
	LogWrite time.Duration
	// Resident is the resident memory of the process in bytes. DiskFree is the number
	// of bytes by which the data directory can grow. Negative values mean unknown.
	Resident, DiskFree int64
	// DiskFull is true if the disk is full; the member then rejects puts. DiskStalled
	// is true if a log write takes longer than the election timeout.
	DiskFull, DiskStalled bool
	// MemoryLimit is the memory limit in bytes; 0 means none. MemoryUsed is the memory that counts
	// towards it.
	MemoryLimit, MemoryUsed int64
	// MemoryFull is true if the member has reached its memory limit. The effect depends on
	// [Status.Blocked]:
	//   - If Blocked is true, this member receives no more changes.
	//   - If Blocked is false and the member is a voter, the whole cluster rejects writes that add
	//     data.
	MemoryFull bool
	// Copy is the progress of the snapshot that the member is receiving from the leader, or nil if
	// it is receiving none.
	Copy *CopyProgress
	// Processor is the CPU time that the process has used. A negative value means unknown.
	Processor time.Duration
	// Peers describes the connections to the other members.
	Peers []PeerReport
	// Wrong contains the health conditions that the member does not meet.
	Wrong []Condition
	// Findings contains the problems that the member has found by testing the network ports of the
	// other members.
	Findings []Finding
	// NoValidator is true if the program of the member cannot check JSON Schemas. The member then
	// rejects all writes to a prefix with an enforced schema.
	NoValidator bool
	// KeyIDs identifies the cluster secrets and certificate authorities that the member uses. It is
	// nil if the member has no cluster secret, or if its program does not report these IDs.
	KeyIDs *KeyReport
	// Figures contains the statistics of the member. Served contains the statistics of the server
	// that handles the member's clients.
	Figures Stats
	Served  ServerStats
	// Settings contains those settings of the member that must be equal on all members, by the
	// names of their flags. A missing setting is not compared.
	Settings map[string]string
	// Backups describes the configuration of scheduled backups.
	Backups BackupReport
}

// CopyProgress describes a snapshot that a member receives, in bytes. Size is 0 if it is unknown.
type CopyProgress struct{ Received, Size int64 }

// String describes the progress, as in "copying the data from the leader: 12 of 191 MiB".
func (c CopyProgress) String() string {
	const mib = 1 << 20
	switch {
	case c.Size > 0:
		return fmt.Sprintf("copying the data from the leader: %d of %d MiB", c.Received/mib, (c.Size+mib-1)/mib)
	case c.Received > 0:
		return fmt.Sprintf("copying the data from the leader: %d MiB", c.Received/mib)
	}
	return "waiting for the data from the leader"
}

// PeerReport describes the connection from one member to another.
type PeerReport struct {
	Member    MemberID
	Connected bool
	// RoundTrip is the last measured round-trip time, or 0 if there is none.
	RoundTrip time.Duration
	// Silent is the time since the last message from the other member, or since the
	// start of this member if there was none.
	Silent time.Duration
}
