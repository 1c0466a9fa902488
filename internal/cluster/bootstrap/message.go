package bootstrap

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

// Member is a member of the initial configuration of the cluster.
type Member struct {
	// ID is random and never 0.
	ID uint64 `json:"id,string"`
	// Name is unique in the member list.
	Name string `json:"name"`
	// PeerAddrs and ClientAddrs are the addresses for members and for clients.
	PeerAddrs   []string `json:"peer_addrs,omitempty"`
	ClientAddrs []string `json:"client_addrs,omitempty"`
	// Placeholder is true if this member was unreachable when the cluster was proposed. An ID is
	// reserved for it, which it receives when it joins under this name.
	Placeholder bool `json:"placeholder,omitempty"`
}

// Proposal describes a cluster that a process proposes to form, with itself as one of the members.
type Proposal struct {
	// Cluster is the ID that the proposed cluster will have. Each [Proposal] has its own random ID,
	// which is never 0.
	Cluster uint64 `json:"cluster,string"`
	// Proposer is the ID of the member that made the proposal. Seq is the sequence number of the
	// proposer's [Record] at the time of the proposal.
	Proposer uint64 `json:"proposer,string"`
	Seq      uint64 `json:"seq"`
	// Members are all members, ordered by ID.
	Members []Member `json:"members"`
	// History is true if the new cluster records key changes from the start. The proposer sets it
	// only if all reachable members have enabled [Settings.History].
	History bool `json:"history,omitempty"`
	// Level is the feature level for the new cluster: the highest one that all responding members
	// accept. The cluster starts at a higher level if [Proposal.History] requires one.
	Level uint32 `json:"level,omitempty"`
}

func (p *Proposal) member(id uint64) *Member {
	for i := range p.Members {
		if p.Members[i].ID == id {
			return &p.Members[i]
		}
	}
	return nil
}

// includes reports whether the process with the given ID is a member of the proposed
// cluster. Placeholders (members that did not respond) do not count.
func (p *Proposal) includes(id uint64) bool {
	m := p.member(id)
	return m != nil && !m.Placeholder
}

func (p *Proposal) memberNames() []string {
	names := make([]string, len(p.Members))
	for i, m := range p.Members {
		names[i] = m.Name
	}
	slices.Sort(names)
	return names
}

// memberAddrs returns the peer addresses of the proposed members, except those that did not respond
// to the proposer (placeholders).
func (p *Proposal) memberAddrs() []string {
	var addrs []string
	for _, m := range p.Members {
		if !m.Placeholder {
			addrs = append(addrs, m.PeerAddrs...)
		}
	}
	return addrs
}

func (p *Proposal) equal(q *Proposal) bool {
	if p == nil || q == nil {
		return false
	}
	sameOrigin := p.Cluster == q.Cluster && p.Proposer == q.Proposer && p.Seq == q.Seq
	return sameOrigin && p.History == q.History && p.Level == q.Level
}

// Phase is the state of a process in the protocol.
type Phase string

// The phases of a process in the bootstrap protocol; see the package comment. The values are stored
// on disk and sent to other processes.
const (
	Free     Phase = ""
	Promised Phase = "promised"
	Proposed Phase = "proposed"
	Formed   Phase = "founded"
)

// Record is the state of a process in the bootstrap protocol, which is stored on disk.
type Record struct {
	// ID is the ID of the process.
	ID uint64 `json:"id,string"`
	// Seq is a sequence number. Every change of this Record increments it.
	Seq uint64 `json:"seq,omitempty"`
	// Phase says how far this process has come in forming a cluster. Proposal is the proposed
	// cluster; it is nil in the phase Free.
	Phase    Phase     `json:"phase,omitempty"`
	Proposal *Proposal `json:"proposal,omitempty"`
	// Abandoned lists the IDs of proposed clusters from which this process has permanently
	// withdrawn.
	Abandoned []uint64 `json:"renounced,omitempty"`
}

func (r *Record) hasAbandoned(p *Proposal) bool { return slices.Contains(r.Abandoned, p.Cluster) }

func (r *Record) isFormedIn(cluster uint64) bool {
	return r.Phase == Formed && r.Proposal.Cluster == cluster
}

// newerThan reports whether the record has changed since it had the sequence number seq. It is
// always true in the final phase, Formed.
func (r *Record) newerThan(seq uint64) bool { return r.Seq > seq || r.Phase == Formed }

// Status is the only message of the bootstrap protocol. It contains the state of the sender.
type Status struct {
	// Version is the version of the message, currently 2. Messages with other versions are
	// rejected.
	Version int `json:"version"`
	// ClusterName is the cluster name; it may be empty.
	ClusterName string `json:"group,omitempty"`
	// Name is the name of the sender. If the sender is configured with a list of peers, Names
	// contains their sorted names. Otherwise, Expect is the cluster size that the sender expects.
	Name   string   `json:"name"`
	Names  []string `json:"names,omitempty"`
	Expect int      `json:"expect,omitempty"`
	// Available is the number of processes that the sender could propose as members of a new
	// cluster. The number includes the sender.
	Available int `json:"free,omitempty"`
	// Joins is the ID of the existing cluster that the sender of this status message tries to join.
	Joins uint64 `json:"joins,omitempty,string"`
	// WasMember is true if the sender has been a member of a cluster with this name, and waits to
	// join it again.
	WasMember bool `json:"was_member,omitempty"`
	// PeerAddrs and ClientAddrs are the addresses of the sender.
	PeerAddrs   []string `json:"peer_addrs,omitempty"`
	ClientAddrs []string `json:"client_addrs,omitempty"`
	// Keep is true if an operator has decided that the sender keeps its data if a second cluster
	// with the same name is found.
	Keep bool `json:"keep,omitempty"`
	// Lineage contains the current and the previous IDs of the sender's cluster; see
	// [Settings.Lineage].
	Lineage []uint64 `json:"lineage,omitempty"`
	// Origin is [Settings.Origin] of the sender.
	Origin uint64 `json:"origin,omitempty,string"`
	// History is true if the sender wants a new cluster to record the history of its key changes.
	History bool `json:"history,omitempty"`
	// Level is the highest feature level that the sender accepts for a new cluster. Processes of
	// 0.8.0 can send a lower one; the cluster then raises itself after it has formed.
	Level uint32 `json:"level,omitempty"`
	// Leaderless is true if the cluster of the sender cannot accept writes, because it has no
	// leader.
	Leaderless bool `json:"leaderless,omitempty"`
	// Record is the durable record of the sender.
	Record Record `json:"record"`
}

// Cluster returns the ID of the sender's cluster, or 0 if the sender has none.
func (s *Status) Cluster() uint64 {
	if s.Record.Phase != Formed {
		return 0
	}
	return s.Record.Proposal.Cluster
}

// Continues reports whether the sender belongs to the given cluster, or to one that was restored or
// recovered from it.
func (s *Status) Continues(cluster uint64) bool {
	return s.Cluster() == cluster || s.Origin == cluster || slices.Contains(s.Lineage, cluster)
}

// version is the protocol version that is sent in each [Status] message. Version 1 could form a
// cluster only from a fixed list of members, all of which had to respond.
const version = 2

// The limits of received messages. With these limits, a Status always fits into one call of the
// transport.
const (
	// MaxMembers is the maximum number of members of a new cluster.
	MaxMembers    = 100
	maxStringSize = 512 // bytes per name or address
	maxAddrs      = 8
	maxStatusSize = 1 << 20
	maxAbandoned  = 1000 // abandoned proposals per process
)

// VersionError reports that another process uses another version of the protocol.
type VersionError struct{ Version int }

// Error names both versions.
func (e *VersionError) Error() string {
	return fmt.Sprintf("the process uses version %d of the bootstrap protocol, but this member version %d; "+
		"run the same Concord version on all members until the cluster exists", e.Version, version)
}

// errBadMessage is wrapped by every error about an invalid bootstrap message or an invalid
// bootstrap state ([Record]).
var errBadMessage = errors.New("bootstrap: received an invalid message from another member")

func (s *Status) encode() []byte {
	b, err := json.Marshal(s)
	if err != nil {
		panic(fmt.Sprintf("bootstrap: encode %+v: %v", s, err)) // cannot happen: all fields can be encoded
	}
	return b
}

// decode decodes and validates a Status.
func decode(b []byte) (*Status, error) {
	if len(b) > maxStatusSize {
		return nil, fmt.Errorf("%w: %d bytes is too long", errBadMessage, len(b))
	}
	var v struct {
		Version int `json:"version"`
	}
	if err := json.Unmarshal(b, &v); err != nil {
		return nil, fmt.Errorf("%w: %w", errBadMessage, err)
	}
	if v.Version != version {
		return nil, &VersionError{Version: v.Version}
	}
	s := new(Status)
	if err := json.Unmarshal(b, s); err != nil {
		return nil, fmt.Errorf("%w: %w", errBadMessage, err)
	}
	return s, s.check()
}

func (s *Status) check() error {
	if !s.hasValidSettings() || !validMember(s.Name, s.PeerAddrs, s.ClientAddrs) {
		return fmt.Errorf("%w: the message contains an invalid member name or address", errBadMessage)
	}
	return s.Record.Check()
}

// hasValidSettings reports whether s has a valid cluster name, and either a valid member list or a
// valid cluster size.
func (s *Status) hasValidSettings() bool {
	if len(s.ClusterName) > maxStringSize {
		return false
	}
	if len(s.Names) == 0 {
		return s.Expect > 0 && s.Expect <= MaxMembers
	}
	if s.Expect != 0 || !slices.Contains(s.Names, s.Name) || !validStrings(s.Names, MaxMembers) {
		return false
	}
	unique := len(slices.Compact(slices.Clone(s.Names))) == len(s.Names)
	return slices.IsSorted(s.Names) && unique
}

// validMember reports whether the name and the addresses of a process are within the limits of a
// message.
func validMember(name string, peerAddrs, clientAddrs []string) bool {
	return validStrings([]string{name}, 1) && validStrings(peerAddrs, maxAddrs) && validStrings(clientAddrs, maxAddrs)
}

// validStrings reports whether list has at most limit elements, each with 1 to maxStringSize bytes.
func validStrings(list []string, limit int) bool {
	return len(list) <= limit && !slices.ContainsFunc(list, func(t string) bool { return t == "" || len(t) > maxStringSize })
}

// MemberRecord returns the bootstrap state ([Record]) for a member that did not help to form its
// cluster. Such a member has joined later, or was restored from a backup. A Bootstrapper in this
// state only responds to queries.
func MemberRecord(cluster, id uint64, name string) Record {
	return Record{ID: id, Phase: Formed, Proposal: &Proposal{Cluster: cluster, Proposer: id, Members: []Member{{ID: id, Name: name}}}}
}

// Check validates a record.
func (r *Record) Check() error {
	p := r.Proposal
	phaseHasProposal := r.Phase == Promised || r.Phase == Proposed || r.Phase == Formed
	switch {
	case r.ID == 0:
		return fmt.Errorf("%w: the process ID is missing", errBadMessage)
	case len(r.Abandoned) > maxAbandoned:
		return fmt.Errorf("%w: too many abandoned proposals: %d", errBadMessage, len(r.Abandoned))
	case r.Phase == Free && p == nil:
		return nil
	case p == nil || !phaseHasProposal:
		return fmt.Errorf("%w: invalid phase %q", errBadMessage, r.Phase)
	case p.Cluster == 0 || len(p.Members) == 0 || len(p.Members) > MaxMembers:
		return fmt.Errorf("%w: invalid proposal", errBadMessage)
	case !p.includes(r.ID) || !p.includes(p.Proposer):
		return fmt.Errorf("%w: the process that sent the message, or the process that made the proposal, is not a member of the proposed cluster",
			errBadMessage)
	case r.Phase == Promised && r.ID == p.Proposer, r.Phase == Proposed && r.ID != p.Proposer:
		return fmt.Errorf("%w: process %x is in phase %s, which is not a valid phase for it if the proposer is process %x",
			errBadMessage, r.ID, r.Phase, p.Proposer)
	case r.ID == p.Proposer && r.Seq < p.Seq:
		return fmt.Errorf("%w: the proposal is newer than the state of its sender", errBadMessage)
	}
	names := map[string]bool{}
	present := 0
	for i, m := range p.Members {
		ascending := i == 0 || p.Members[i-1].ID < m.ID
		validID := m.ID != 0 && ascending
		if !validID || names[m.Name] || !validMember(m.Name, m.PeerAddrs, m.ClientAddrs) {
			return fmt.Errorf("%w: member %d of the proposal is invalid", errBadMessage, i)
		}
		names[m.Name] = true
		if !m.Placeholder {
			present++
		}
	}
	if 2*present <= len(p.Members) { // without a majority, two clusters could form from one member list
		return fmt.Errorf("%w: only %d of %d proposed members have responded", errBadMessage, present, len(p.Members))
	}
	return nil
}
