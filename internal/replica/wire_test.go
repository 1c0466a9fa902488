package replica

import (
	"encoding/hex"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// Members of different releases exchange these bytes. Never change them.
func TestBytesOfPeerMessages(t *testing.T) {
	t.Parallel()
	raftMessage := &raftpb.Message{To: new(uint64(2))}
	own := report{condition: condition{fault: FaultFull, departure: Leaving, fit: true, room: true}, member: 1, incarnation: 2, number: 3, at: 6, hears: []uint64{5, 6}}
	other := condition{busy: true, paused: true}
	encode := func(m peerMessage) []byte { return m.append(nil) }
	for _, test := range []struct {
		name string
		got  []byte
		want string
	}{
		{"raft", encodeRaft(peerMessage{kind: wireRaft}, raftMessage), "011002"},
		{"heartbeat", encodeRaft(peerMessage{kind: wireHeartbeat, fields: [5]uint64{1, 2}}, raftMessage), "02010000000000000002000000000000001002"},
		{"heartbeatResp", encodeRaft(peerMessage{kind: wireHeartbeatResp, fields: [5]uint64{3}, flag: 1}, raftMessage), "030300000000000000011002"},
		{"forward", encode(peerMessage{kind: wireForward, fields: [5]uint64{1, 2, 3, 4, 5}, rest: []byte("ab")}), "04010000000000000002000000000000000300000000000000040000000000000005000000000000006162"},
		{"forwardStatus", encode(peerMessage{kind: wireForwardStatus, fields: [5]uint64{1, 2, 3}}), "05010000000000000002000000000000000300000000000000"},
		{"change", encode(peerMessage{kind: wireChange, fields: [5]uint64{1, 2, 3}, rest: []byte("ab")}), "060100000000000000020000000000000003000000000000006162"},
		{"changeRejected", encode(peerMessage{kind: wireChangeRejected, fields: [5]uint64{1, 2, 3}, flag: 4}), "0701000000000000000200000000000000030000000000000004"},
		{"transfer", encode(peerMessage{kind: wireTransfer, fields: [5]uint64{1, 2}}), "0801000000000000000200000000000000"},
		{"notice", encode(peerMessage{kind: wireForward, fields: [5]uint64{0, kindNotice, other.encode(), 4, 5}}), "040000000000000000010000000000000000000a000000000004000000000000000500000000000000"},
		{"ping", encode(peerMessage{kind: wireForward, fields: [5]uint64{1: kindPing}}), "0400000000000000000300000000000000000000000000000000000000000000000000000000000000"},
		{"probe", encode(peerMessage{kind: wireForward, fields: [5]uint64{1: kindProbe, 4: 1}, rest: own.append(nil, 10)}), "040000000000000000020000000000000000000000000000000000000000000000010000000000000001020304838414020506"},
	} {
		if got := hex.EncodeToString(test.got); got != test.want {
			t.Errorf("%s: got %s, want %s", test.name, got, test.want)
		}
	}
}
