package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

const version = 1

const (
	magic         = "cncd"
	preambleBytes = 8 // magic, version and one more byte, with the same meaning in every version
	helloBytes    = 52
	welcomeBytes  = 36
)

// The handshake states the purpose of a connection. The purpose is either a [Channel] or one of
// these constants.
const (
	purposeStream = channels + iota
	purposeCall
	purposes
)

// hello is the first message on a connection. The side that opened the connection sends it.
type hello struct {
	purpose  uint8
	cluster  uint64
	from, to uint64 // to is 0 in a call
	// incarnation changes each time the sender's process restarts.
	//
	// link identifies the set of three long-lived connections to which this connection belongs. It
	// is 0 if the connection carries only one stream or call.
	incarnation, link uint64
	scope             uint32 // see scopeChecksum
}

// scopeChecksum returns the checksum that represents [Config].Scope in the handshake message
// [hello]. It is 0 only for the empty scope.
func scopeChecksum(scope string) uint32 {
	if scope == "" {
		return 0
	}
	return max(1, crc32.Checksum([]byte(scope), castagnoli))
}

// welcome is the response to hello: it accepts or rejects the connection.
type welcome struct {
	version     uint16
	reason      RejectReason
	cluster, id uint64
	incarnation uint64
}

// RejectReason is the reason why a connection was rejected.
type RejectReason uint8

// The reject reasons. The numbers are part of the wire format.
const (
	// WrongCluster: the two processes belong to different clusters.
	WrongCluster RejectReason = iota + 1
	// UnknownVersion: the two processes use different protocol versions.
	UnknownVersion
	// WrongMember: the member at the address has another ID than expected.
	WrongMember
	// Self: the member has connected to itself.
	Self
	// Removed: the member that opened the connection was removed from the cluster.
	Removed
	// NoCluster: the process at the address has no cluster yet.
	NoCluster
	// Busy: the process at the address has too many connections.
	Busy
	// Superseded: the dialing member has already opened a newer connection to the same process.
	Superseded
	// OtherHistory: the contacted process belongs to a cluster that went through a disaster
	// recovery. The connecting member is not part of the recovered cluster.
	OtherHistory
	// OtherScope: the two processes differ in [Config].Scope, the label that tells a cluster apart
	// from a copy of it.
	OtherScope
	// IDInUse: another process is still connected with the same member ID as the dialing member.
	IDInUse
)

var rejectReasons = [...]string{
	"none", "wrong cluster", "unknown version", "wrong member", "self", "removed", "no cluster yet", "busy", "superseded", "other history",
	"other scope", "ID in use",
}

// String returns the reason as text.
func (r RejectReason) String() string {
	if int(r) < len(rejectReasons) {
		return rejectReasons[r]
	}
	return fmt.Sprintf("Refusal(%d)", uint8(r))
}

// RejectedError reports that this member or the other process has rejected a connection.
type RejectedError struct {
	Reason RejectReason
	// Addr is the address of the other process.
	Addr string
	// Cluster, ID and Version are the values that the other process has sent. WantCluster and
	// WantID are the cluster ID and the member ID that this member expected.
	Cluster, ID         uint64
	WantCluster, WantID uint64
	Version             uint16
}

// Error returns the reason of the rejection and what the operator can do.
func (e *RejectedError) Error() string {
	switch e.Reason {
	case WrongCluster:
		return fmt.Sprintf("%s belongs to cluster %x, but this member to cluster %x; check the address and the data directory of that process",
			e.Addr, e.Cluster, e.WantCluster)
	case UnknownVersion:
		return fmt.Sprintf("%s uses version %d of the peer protocol, but this member version %d; use compatible Concord versions",
			e.Addr, e.Version, version)
	case WrongMember:
		return fmt.Sprintf("%s is member %x, not %x; check the addresses of both members", e.Addr, e.ID, e.WantID)
	case Self:
		return fmt.Sprintf("%s is the address of this member; check the address of member %x", e.Addr, e.WantID)
	case Removed:
		return fmt.Sprintf("%s rejected this member because it was removed from the cluster; it can join only as a new member", e.Addr)
	case OtherHistory:
		return fmt.Sprintf("%s belongs to a recovered cluster, and does not know this member", e.Addr)
	case OtherScope:
		return fmt.Sprintf("%s belongs to another namespace or release; this member will retry", e.Addr)
	case IDInUse:
		return fmt.Sprintf("%s is still connected to another process with the ID of this member; "+
			"if this continues, one data directory is a copy of the other: stop the copy", e.Addr)
	case NoCluster:
		return fmt.Sprintf("%s has not joined a cluster yet; this member will retry", e.Addr)
	case Busy:
		return fmt.Sprintf("%s has too many connections; this member will retry", e.Addr)
	case Superseded:
		return fmt.Sprintf("%s already has a newer connection from this member", e.Addr)
	}
	return fmt.Sprintf("%s rejected the connection with the unknown reason %d", e.Addr, e.Reason)
}

var (
	errNotPeerProtocol = errors.New("transport: the other process does not use the peer protocol: check the address and port; " +
		"use the same secret or certificates on all members, or none")
	errBadHandshake = errors.New("transport: invalid handshake message")
)

func (h hello) encode() []byte {
	b := make([]byte, 0, helloBytes)
	b = append(b, magic...)
	b = binary.LittleEndian.AppendUint16(b, version)
	b = append(b, h.purpose, 0)
	for _, v := range [...]uint64{h.cluster, h.from, h.to, h.incarnation} {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	b = binary.LittleEndian.AppendUint32(b, uint32(h.link))
	b = binary.LittleEndian.AppendUint32(b, h.scope)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// readHello reads the first handshake message. The boolean result is false if the message has
// another protocol version.
func readHello(r io.Reader) (h hello, known bool, err error) {
	var b [helloBytes]byte
	if _, err := io.ReadFull(r, b[:preambleBytes]); err != nil {
		return h, false, err
	}
	if string(b[:4]) != magic {
		return h, false, errNotPeerProtocol
	}
	if binary.LittleEndian.Uint16(b[4:]) != version {
		return h, false, nil
	}
	if _, err := io.ReadFull(r, b[preambleBytes:]); err != nil {
		return h, false, err
	}
	purpose, reserved := b[6], b[7]
	if !hasValidChecksum(b[:]) || purpose >= purposes || reserved != 0 {
		return h, false, errBadHandshake
	}
	h = hello{
		purpose:     purpose,
		cluster:     binary.LittleEndian.Uint64(b[8:]),
		from:        binary.LittleEndian.Uint64(b[16:]),
		to:          binary.LittleEndian.Uint64(b[24:]),
		incarnation: binary.LittleEndian.Uint64(b[32:]),
		link:        uint64(binary.LittleEndian.Uint32(b[40:])),
		scope:       binary.LittleEndian.Uint32(b[44:]),
	}
	if h.from == 0 {
		return h, false, errBadHandshake
	}
	return h, true, nil
}

// hasValidChecksum reports whether the last four bytes of a handshake message are the checksum of
// all previous bytes.
func hasValidChecksum(message []byte) bool {
	end := len(message) - 4
	return crc32.Checksum(message[:end], castagnoli) == binary.LittleEndian.Uint32(message[end:])
}

func (w welcome) encode() []byte {
	b := make([]byte, 0, welcomeBytes)
	b = append(b, magic...)
	b = binary.LittleEndian.AppendUint16(b, version)
	b = append(b, byte(w.reason), 0)
	for _, v := range [...]uint64{w.cluster, w.id, w.incarnation} {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// readWelcome reads the handshake response. For another protocol version, only w.version and
// w.reason are set.
func readWelcome(r io.Reader) (w welcome, err error) {
	var b [welcomeBytes]byte
	if _, err := io.ReadFull(r, b[:preambleBytes]); err != nil {
		return w, err
	}
	if string(b[:4]) != magic {
		return w, errNotPeerProtocol
	}
	w.version = binary.LittleEndian.Uint16(b[4:])
	w.reason = RejectReason(b[6])
	if w.version != version {
		return w, nil
	}
	if _, err := io.ReadFull(r, b[preambleBytes:]); err != nil {
		return w, err
	}
	reserved := b[7]
	if !hasValidChecksum(b[:]) || reserved != 0 {
		return w, errBadHandshake
	}
	w.cluster = binary.LittleEndian.Uint64(b[8:])
	w.id = binary.LittleEndian.Uint64(b[16:])
	w.incarnation = binary.LittleEndian.Uint64(b[24:])
	return w, nil
}

// checkHello returns the reason to reject the handshake message h, or 0. [Transport.admit] checks
// the remaining reasons: OtherHistory, Removed, Busy, Superseded and IDInUse.
func (t *Transport) checkHello(h hello) RejectReason {
	cluster := t.cluster.Load()
	bothHaveScopes := h.scope != 0 && t.scope != 0
	switch {
	case bothHaveScopes && h.scope != t.scope:
		return OtherScope
	case h.purpose == purposeCall:
		return 0
	case cluster == 0:
		return NoCluster
	case h.cluster != cluster:
		return WrongCluster
	case h.from == t.cfg.ID:
		return Self
	case h.to != t.cfg.ID:
		return WrongMember
	}
	return 0
}

// checkWelcome checks the handshake response w from addr. It returns an error if this member cannot
// use the connection.
func checkWelcome(addr string, h hello, w welcome) error {
	reason := w.reason
	switch {
	case w.version != version:
		reason = UnknownVersion
	case reason != 0 || h.purpose == purposeCall:
	case w.cluster != h.cluster:
		reason = WrongCluster
	case w.id == h.from:
		reason = Self
	case w.id != h.to:
		reason = WrongMember
	}
	if reason == 0 {
		return nil
	}
	return &RejectedError{
		Reason: reason, Addr: addr, Cluster: w.cluster, ID: w.id, Version: w.version,
		WantCluster: h.cluster, WantID: h.to,
	}
}
