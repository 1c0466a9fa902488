package core

import (
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// wireKind is the first byte of a message between members. Fields of a fixed size follow as
// little-endian integers, then the variable part. This is version 1 of the format.
//
//	raft            raftpb.Message
//	heartbeat       sent at u64 | lease u64 ns | raftpb.Message
//	heartbeatResp   sent at u64 | lease promised u8 | raftpb.Message
//	forward         term u64 | incarnation u64 | stream u64 | sequence u64 | count u64 | data
//	forwardStatus   term u64 | incarnation u64 | next stream u64
//	change          term u64 | incarnation u64 | id u64 | raftpb.ConfChangeV2
//	changeRejected  term u64 | incarnation u64 | id u64 | reason u8
//	transfer        term u64 | new leader u64
//
// A forward message with the term 0 is a message of the failure detector; see [healthKind].
//
// Heartbeats and their responses use two more fields of raftpb.Message than raft does; see
// Core.addCompletion. So do votes; see Core.addAppliedEntry.
type wireKind uint8

const (
	wireRaft wireKind = iota + 1
	wireHeartbeat
	wireHeartbeatResp
	wireForward
	wireForwardStatus
	wireChange
	wireChangeRejected
	wireTransfer
)

// wireLayout describes the part of a message that follows its first byte, the [wireKind].
type wireLayout struct {
	fixedBytes      int
	hasVariablePart bool
}

var wireLayouts = [...]wireLayout{
	wireRaft:           {fixedBytes: 0, hasVariablePart: true},
	wireHeartbeat:      {fixedBytes: 2 * 8, hasVariablePart: true},
	wireHeartbeatResp:  {fixedBytes: 8 + 1, hasVariablePart: true},
	wireForward:        {fixedBytes: 5 * 8, hasVariablePart: true},
	wireForwardStatus:  {fixedBytes: 3 * 8},
	wireChange:         {fixedBytes: 3 * 8, hasVariablePart: true},
	wireChangeRejected: {fixedBytes: 3*8 + 1},
	wireTransfer:       {fixedBytes: 2 * 8},
}

var errInvalidMessage = errors.New("replica: invalid message")

// envelope is a received message, split into its parts. parseEnvelope has already checked its kind
// and length, so the function that decodes this kind of message cannot fail.
type envelope struct {
	kind     wireKind
	fixed    []byte // the fixed fields that were not read yet
	variable []byte
}

func parseEnvelope(payload []byte) (envelope, error) {
	if len(payload) == 0 || payload[0] == 0 || int(payload[0]) >= len(wireLayouts) {
		return envelope{}, fmt.Errorf("%w: unknown kind", errInvalidMessage)
	}
	kind, body := wireKind(payload[0]), payload[1:]
	layout := wireLayouts[kind]
	if len(body) < layout.fixedBytes {
		return envelope{}, fmt.Errorf("%w: truncated", errInvalidMessage)
	}
	e := envelope{kind: kind, fixed: body[:layout.fixedBytes], variable: body[layout.fixedBytes:]}
	if len(e.variable) > 0 && !layout.hasVariablePart {
		return envelope{}, fmt.Errorf("%w: %d unexpected bytes after the message", errInvalidMessage, len(e.variable))
	}
	return e, nil
}

func (e *envelope) readUint64() uint64 {
	v := binary.LittleEndian.Uint64(e.fixed)
	e.fixed = e.fixed[8:]
	return v
}

func (e *envelope) readUint8() uint8 {
	v := e.fixed[0]
	e.fixed = e.fixed[1:]
	return v
}

// startPayload encodes the kind and the u64 fields of a message. It allocates enough capacity for
// the caller to append the rest of the message, including variableBytes bytes of variable data.
func startPayload(kind wireKind, variableBytes int, fields ...uint64) []byte {
	b := make([]byte, 0, 1+wireLayouts[kind].fixedBytes+variableBytes)
	b = append(b, byte(kind))
	for _, v := range fields {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	return b
}

// raftHeader is the header that Concord sends before each message of raft. Only heartbeats and
// their responses use the fields after kind.
type raftHeader struct {
	kind wireKind
	// sentAt is the time at which the leader has sent a heartbeat, on the leader's clock. The
	// follower returns this value, minus the part of the requested lease that it does not grant.
	sentAt uint64
	// lease is the duration in nanoseconds of the read lease that a heartbeat requests, or 0.
	lease uint64
	// promised means that the sender of a heartbeat response will not vote for another member until
	// the leader's read lease has expired.
	promised bool
}

func wireKindOf(t raftpb.MessageType) wireKind {
	switch t {
	case raftpb.MsgHeartbeat:
		return wireHeartbeat
	case raftpb.MsgHeartbeatResp:
		return wireHeartbeatResp
	}
	return wireRaft
}

func encodeRaft(h raftHeader, m *raftpb.Message) []byte {
	size := proto.Size(m)
	var b []byte
	switch h.kind {
	case wireHeartbeat:
		b = startPayload(h.kind, size, h.sentAt, h.lease)
	case wireHeartbeatResp:
		b = startPayload(h.kind, size, h.sentAt)
		b = append(b, uint8(oneIf(h.promised)))
	default:
		b = startPayload(h.kind, size)
	}
	b, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(b, m)
	if err != nil {
		panic(fmt.Sprintf("replica: encode raft message: %v", err))
	}
	return b
}

func decodeRaftHeader(e envelope) raftHeader {
	switch e.kind {
	case wireHeartbeat:
		return raftHeader{kind: e.kind, sentAt: e.readUint64(), lease: e.readUint64()}
	case wireHeartbeatResp:
		return raftHeader{kind: e.kind, sentAt: e.readUint64(), promised: e.readUint8() == 1}
	}
	return raftHeader{kind: e.kind}
}

// forwardMessage carries a numbered [Group] from a follower to the leader.
type forwardMessage struct {
	term        uint64
	incarnation uint64 // of the follower
	// In a message without commands, this field has a special meaning:
	//   - stream == 0 asks which batch the leader expects next.
	//   - stream > 0 cancels all batches up to that number.
	stream uint64 // numbers the groups that this incarnation forwards in this term, from 1
	seq    uint64 // see Group.Seq
	count  uint64 // see Group.Count
	data   []byte // see Group.Data
}

func (m forwardMessage) encode() []byte {
	b := startPayload(wireForward, len(m.data), m.term, m.incarnation, m.stream, m.seq, m.count)
	return append(b, m.data...)
}

func decodeForward(e envelope) forwardMessage {
	return forwardMessage{
		term:        e.readUint64(),
		incarnation: e.readUint64(),
		stream:      e.readUint64(),
		seq:         e.readUint64(),
		count:       e.readUint64(),
		data:        e.variable,
	}
}

// forwardStatusMessage is sent by the leader to a follower that forwards commands in numbered
// batches. It contains the number of the batch that the leader expects next.
type forwardStatusMessage struct {
	term        uint64
	incarnation uint64 // of the follower
	nextStream  uint64
}

func (m forwardStatusMessage) encode() []byte {
	return startPayload(wireForwardStatus, 0, m.term, m.incarnation, m.nextStream)
}

func decodeForwardStatus(e envelope) forwardStatusMessage {
	return forwardStatusMessage{term: e.readUint64(), incarnation: e.readUint64(), nextStream: e.readUint64()}
}

// changeMessage forwards a Raft configuration change from a follower to the leader. The field term
// says which leader is meant.
type changeMessage struct {
	term        uint64
	incarnation uint64 // of the follower
	id          uint64 // of the follower's request
	change      []byte // an encoded raftpb.ConfChangeV2
}

func (m changeMessage) encode() []byte {
	b := startPayload(wireChange, len(m.change), m.term, m.incarnation, m.id)
	return append(b, m.change...)
}

func decodeChangeMessage(e envelope) changeMessage {
	return changeMessage{term: e.readUint64(), incarnation: e.readUint64(), id: e.readUint64(), change: e.variable}
}

// changeRejectedMessage tells a follower that the leader has refused to append the follower's
// configuration change (changeMessage) to the log.
type changeRejectedMessage struct {
	term        uint64
	incarnation uint64 // of the follower
	id          uint64 // of the follower's request
	reason      uint8  // an index of changeErrors
}

func (m changeRejectedMessage) encode() []byte {
	b := startPayload(wireChangeRejected, 0, m.term, m.incarnation, m.id)
	return append(b, m.reason)
}

func decodeChangeRejected(e envelope) changeRejectedMessage {
	return changeRejectedMessage{term: e.readUint64(), incarnation: e.readUint64(), id: e.readUint64(), reason: e.readUint8()}
}

// transferMessage requests that the leader of a term transfers the leadership.
type transferMessage struct {
	term      uint64
	newLeader uint64 // 0 lets the leader select the voter
}

func (m transferMessage) encode() []byte { return startPayload(wireTransfer, 0, m.term, m.newLeader) }

func decodeTransfer(e envelope) transferMessage {
	return transferMessage{term: e.readUint64(), newLeader: e.readUint64()}
}

func oneIf(b bool) int64 {
	if b {
		return 1
	}
	return 0
}
