package replica

import (
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// wireKind is the first byte of a message between members. Fields follow as
// little-endian integers, then the variable part. This is version 1 of the format.
//
//	raft            raftpb.Message
//	heartbeat       round u64 | lease u64 ns | raftpb.Message
//	heartbeatResp   round u64 | lease promised u8 | raftpb.Message
//	forward         term u64 | incarnation u64 | stream u64 | sequence u64 | count u64 | data
//	forwardStatus   term u64 | incarnation u64 | next stream u64
//	change          term u64 | incarnation u64 | id u64 | raftpb.ConfChangeV2
//	changeRejected  term u64 | incarnation u64 | id u64 | reason u8
//	transfer        term u64 | new leader u64
//
// Heartbeats and their responses use two more fields of raftpb.Message than raft does; see Core.addCompletion.
// So do votes; see Core.addAppliedEntry.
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

// fieldCounts contains the number of u64 fields in each kind of message.
var fieldCounts = [...]int{
	wireRaft: 0, wireHeartbeat: 2, wireHeartbeatResp: 1, wireForward: 5, wireForwardStatus: 3,
	wireChange: 3, wireChangeRejected: 3, wireTransfer: 2,
}

var errInvalidMessage = errors.New("replica: invalid message")

type peerMessage struct {
	kind   wireKind
	fields [5]uint64 // the u64 fields, in the order of the format
	flag   uint8     // the u8 field
	rest   []byte    // the variable part
}

func (k wireKind) hasFlag() bool { return k == wireHeartbeatResp || k == wireChangeRejected }

func (m *peerMessage) append(dst []byte) []byte {
	dst = append(dst, byte(m.kind))
	for _, v := range m.fields[:fieldCounts[m.kind]] {
		dst = binary.LittleEndian.AppendUint64(dst, v)
	}
	if m.kind.hasFlag() {
		dst = append(dst, m.flag)
	}
	return append(dst, m.rest...)
}

func parsePeerMessage(b []byte) (m peerMessage, err error) {
	if len(b) == 0 || int(b[0]) >= len(fieldCounts) || b[0] == 0 {
		return m, fmt.Errorf("%w: unknown kind", errInvalidMessage)
	}
	m.kind, b = wireKind(b[0]), b[1:]
	n := fieldCounts[m.kind]
	if len(b) < 8*n || m.kind.hasFlag() && len(b) == 8*n {
		return m, fmt.Errorf("%w: truncated", errInvalidMessage)
	}
	for i := range n {
		m.fields[i] = binary.LittleEndian.Uint64(b[8*i:])
	}
	b = b[8*n:]
	if m.kind.hasFlag() {
		m.flag, b = b[0], b[1:]
	}
	if (m.kind == wireForwardStatus || m.kind == wireChangeRejected || m.kind == wireTransfer) && len(b) != 0 {
		return m, fmt.Errorf("%w: %d unexpected bytes after the message", errInvalidMessage, len(b))
	}
	m.rest = b
	return m, nil
}

func encodeRaft(header peerMessage, m *raftpb.Message) []byte {
	dst := make([]byte, 0, 32+proto.Size(m))
	dst = header.append(dst)
	dst, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(dst, m)
	if err != nil {
		panic(fmt.Sprintf("replica: encode raft message: %v", err))
	}
	return dst
}
