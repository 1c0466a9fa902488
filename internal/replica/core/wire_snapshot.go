package core

import (
	"encoding/binary"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// ParseSnapshotHeader decodes [SnapshotTransfer.Header]. It sets only the fields Size and Memory of
// announced. fitting means that the leader has chosen the snapshot for a paused member. An invalid
// header has zero results.
func ParseSnapshotHeader(header []byte) (announced SnapshotInfo, fitting bool) {
	m := decodeSnapshotHeader(header)
	return announcedSizes(m), isFitting(m)
}

// decodeSnapshotHeader returns the MsgSnap in the header of a snapshot, or an empty message if the
// header is invalid. The core reports such a header.
func decodeSnapshotHeader(header []byte) *raftpb.Message {
	m := &raftpb.Message{}
	e, err := parseEnvelope(header)
	if err != nil || proto.Unmarshal(e.variable, m) != nil {
		return &raftpb.Message{}
	}
	return m
}

func encodeSizes(s SnapshotInfo) []byte {
	b := binary.AppendUvarint(nil, uint64(s.Size))
	return binary.AppendUvarint(b, uint64(s.Memory))
}

// announcedSizes returns the fields Size and Memory from a MsgSnap. Both are 0 if it has none.
func announcedSizes(m *raftpb.Message) SnapshotInfo {
	size, n := binary.Uvarint(m.GetContext())
	if n <= 0 {
		return SnapshotInfo{}
	}
	memory, _ := binary.Uvarint(m.GetContext()[n:])
	return SnapshotInfo{Size: max(0, int64(size)), Memory: max(0, int64(memory))}
}
