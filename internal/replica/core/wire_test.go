package core

import (
	"encoding/hex"
	"errors"
	"reflect"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica/detector"
)

// Each field of an example has another value, so that a test notices two swapped fields.
var (
	exampleHeartbeat = raftHeader{kind: wireHeartbeat, sentAt: 1, lease: 2}
	exampleResponse  = raftHeader{kind: wireHeartbeatResp, sentAt: 3, promised: true}
	exampleForward   = forwardMessage{term: 1, incarnation: 2, stream: 3, seq: 4, count: 5, data: []byte("ab")}
	exampleStatus    = forwardStatusMessage{term: 1, incarnation: 2, nextStream: 3}
	exampleChange    = changeMessage{term: 1, incarnation: 2, id: 3, change: []byte("ab")}
	exampleRejected  = changeRejectedMessage{term: 1, incarnation: 2, id: 3, reason: 4}
	exampleTransfer  = transferMessage{term: 1, newLeader: 2}
	exampleNotice    = noticeMessage{condition: detector.Condition{Busy: true, Paused: true}, applied: 4, memory: 5}
	exampleProbe     = detector.Probe{Reports: []detector.Report{{
		Condition: detector.Condition{Fault: detector.FaultFull, Departure: detector.Leaving, Eligible: true, Room: true},
		Member:    1, Incarnation: 2, Number: 3, At: 6, ReceivesFrom: []uint64{5, 6},
	}}}
)

// Members of different releases exchange these bytes. Never change them.
func TestBytesOfPeerMessages(t *testing.T) {
	t.Parallel()
	raftMessage := &raftpb.Message{To: new(uint64(2))}
	for _, test := range []struct {
		name string
		got  []byte
		want string
	}{
		{"raft", encodeRaft(raftHeader{kind: wireRaft}, raftMessage), "011002"},
		{"heartbeat", encodeRaft(exampleHeartbeat, raftMessage), "02010000000000000002000000000000001002"},
		{"heartbeatResp", encodeRaft(exampleResponse, raftMessage), "030300000000000000011002"},
		{"forward", exampleForward.encode(), "04010000000000000002000000000000000300000000000000040000000000000005000000000000006162"},
		{"forwardStatus", exampleStatus.encode(), "05010000000000000002000000000000000300000000000000"},
		{"change", exampleChange.encode(), "060100000000000000020000000000000003000000000000006162"},
		{"changeRejected", exampleRejected.encode(), "0701000000000000000200000000000000030000000000000004"},
		{"transfer", exampleTransfer.encode(), "0801000000000000000200000000000000"},
		{"notice", exampleNotice.encode(), "040000000000000000010000000000000000000a000000000004000000000000000500000000000000"},
		{"ping", encodePing(), "0400000000000000000300000000000000000000000000000000000000000000000000000000000000"},
		{"probe", encodeProbe(exampleProbe, 10), "0400000000000000000200000000000000000000000000000000000000000000000100000000000000" +
			"01020304838414020506"},
	} {
		if got := hex.EncodeToString(test.got); got != test.want {
			t.Errorf("%s: got %s, want %s", test.name, got, test.want)
		}
	}
}

func TestDecodePeerMessages(t *testing.T) {
	t.Parallel()
	parse := func(payload []byte) envelope {
		e, err := parseEnvelope(payload)
		if err != nil {
			t.Fatal(err)
		}
		return e
	}
	check := func(got, want any) {
		t.Helper()
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
	check(decodeRaftHeader(parse(encodeRaft(exampleHeartbeat, &raftpb.Message{}))), exampleHeartbeat)
	check(decodeRaftHeader(parse(encodeRaft(exampleResponse, &raftpb.Message{}))), exampleResponse)
	check(decodeForward(parse(exampleForward.encode())), exampleForward)
	check(decodeForwardStatus(parse(exampleStatus.encode())), exampleStatus)
	check(decodeChangeMessage(parse(exampleChange.encode())), exampleChange)
	check(decodeChangeRejected(parse(exampleRejected.encode())), exampleRejected)
	check(decodeTransfer(parse(exampleTransfer.encode())), exampleTransfer)

	notice := parse(exampleNotice.encode())
	check(notice.readHealthKind(), kindNotice)
	check(decodeNotice(notice), exampleNotice)

	const probeBytes = 1600
	padded := encodeProbe(detector.Probe{Reports: exampleProbe.Reports, MinSize: probeBytes}, 10)
	check(len(padded), probeBytes)
	probe := parse(padded)
	check(probe.readHealthKind(), kindProbe)
	reports, err := decodeProbe(probe, 10)
	check(err, nil)
	check(reports, exampleProbe.Reports)
}

func TestInvalidEnvelopes(t *testing.T) {
	t.Parallel()
	rejected := exampleRejected.encode()
	for name, payload := range map[string][]byte{
		"empty":         nil,
		"kind 0":        {0},
		"unknown kind":  {byte(wireTransfer + 1)},
		"truncated":     rejected[:len(rejected)-1],
		"trailing byte": append(exampleTransfer.encode(), 0),
	} {
		if _, err := parseEnvelope(payload); !errors.Is(err, errInvalidMessage) {
			t.Errorf("%s: got %v, want %v", name, err, errInvalidMessage)
		}
	}
}

func FuzzReports(f *testing.F) {
	all := detector.Condition{Fault: detector.FaultFull, Departure: detector.Leaving, Eligible: true, Busy: true, Room: true, Paused: true}
	f.Add(appendReport(nil, &detector.Report{Condition: all, Member: 1, ReceivesFrom: []uint64{2, 3}}, 5), uint64(1))
	f.Add([]byte{0xff}, uint64(1<<60))
	f.Fuzz(func(t *testing.T, data []byte, count uint64) {
		reports, err := parseReports(data, count, 0)
		if err != nil {
			return
		}
		data = nil
		for _, r := range reports {
			data = appendReport(data, &r, 0)
		}
		if again, err := parseReports(data, count, 0); err != nil || !reflect.DeepEqual(again, reports) {
			t.Errorf("got %+v (%v), want %+v", again, err, reports)
		}
	})
}

func TestTruncatedProbeIsRejected(t *testing.T) {
	t.Parallel()
	report := appendReport(nil, &exampleProbe.Reports[0], 10)
	for n := range report {
		if _, err := parseReports(report[:n], 1, 10); !errors.Is(err, errInvalidMessage) {
			t.Errorf("%d of %d bytes: got %v, want %v", n, len(report), err, errInvalidMessage)
		}
	}
}
