package core

import (
	"fmt"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// runRandomCluster runs three members under load and with crashes. It returns the hash
// of everything that happened.
func runRandomCluster(t *testing.T, seed uint64) uint64 {
	s := newSimulation(t, seed, 3, Options{SnapshotBytes: 8 << 10, CatchUpBytes: 4 << 10, CacheBytes: 2 << 10, ReadLease: seed%2 == 0})
	for _, m := range s.members {
		m.startLoad()
	}
	for range 20 {
		s.run(time.Duration(s.rng.Int64N(int64(time.Second))))
		if m := s.members[s.rng.IntN(3)]; m.core == nil {
			m.start()
			m.startLoad()
		} else {
			m.crash()
		}
	}
	for _, m := range s.members {
		if m.core == nil {
			m.start()
			m.startLoad()
		}
	}
	before := len(s.acknowledged)
	s.run(5 * time.Second)
	if n := len(s.acknowledged) - before; n < 50 {
		t.Errorf("%d commands were acknowledged in 5s without crashes, want at least 50", n)
	}
	s.checkCommands()
	return s.trace.Sum64()
}

// TestRandomClusters also checks that a core is deterministic: the same seed must give
// the same result.
func TestRandomClusters(t *testing.T) {
	t.Parallel()
	for seed := range uint64(8) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			first := runRandomCluster(t, seed)
			if seed >= 2 {
				return
			}
			if second := runRandomCluster(t, seed); second != first {
				t.Errorf("two runs with the same seed have the hashes %x and %x", first, second)
			}
		})
	}
}

// FuzzReceive checks that no message can make a member panic.
func FuzzReceive(f *testing.F) {
	types := []raftpb.MessageType{raftpb.MsgApp, raftpb.MsgAppResp, raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp, raftpb.MsgVote, raftpb.MsgPreVote, raftpb.MsgVoteResp, raftpb.MsgPreVoteResp, raftpb.MsgTimeoutNow, raftpb.MsgReadIndex, raftpb.MsgReadIndexResp, raftpb.MsgSnap, raftpb.MsgProp}
	for _, typ := range types {
		for _, n := range []uint64{0, 1, 2, 5, 1<<64 - 1} {
			m := &raftpb.Message{Type: typ.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(n), Index: new(n), LogTerm: new(n), Commit: new(n), RejectHint: new(n), Context: []byte{1, 2, 3, 4, 5, 6, 7, 8}[:n%9]}
			m.Entries = []*raftpb.Entry{{Index: new(n + 1), Term: new(n), Data: make([]byte, n%32)}}
			f.Add(encodeRaft(raftHeader{kind: wireKindOf(typ)}, m), uint8(n))
		}
	}
	for _, payload := range [][]byte{
		forwardMessage{term: 3, incarnation: 4, stream: 1, seq: 1, count: 1, data: []byte{1, 'x'}}.encode(),
		forwardStatusMessage{term: 3, incarnation: 4, nextStream: 1}.encode(),
		changeMessage{term: 3, incarnation: 4, id: 1, change: []byte{1, 'x'}}.encode(),
		changeRejectedMessage{term: 3, incarnation: 4, id: 1, reason: 1}.encode(),
		transferMessage{term: 3, newLeader: 4}.encode(),
	} {
		f.Add(payload, uint8(0))
	}
	// Bit 0 of flags: there is no leader yet. Bit 1: the leader receives the message.
	f.Fuzz(func(t *testing.T, data []byte, flags uint8) {
		s := newSimulation(t, 1, 3, Options{})
		if flags&1 == 0 {
			s.run(time.Second)
		}
		m := s.members[0]
		if flags&2 != 0 {
			for _, other := range s.members {
				if other.core.state.Role == Leader {
					m = other
				}
			}
		}
		for range 2 {
			m.core.Step(Input{Kind: InputMessage, Now: s.now, Peer: 2, Payload: data})
			m.core.Take()
		}
		m.core.Step(Input{Kind: InputSnapshotReceived, Now: s.now, Peer: 2, Payload: data, Snapshot: SnapshotInfo{Index: 9, Term: 1, ConfState: m.core.conf.state}})
		m.core.Take()
	})
}
