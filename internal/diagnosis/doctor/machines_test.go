package doctor

import (
	"testing"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/kv"
)

func TestSecondMachineWithTheAddressOfAMember(t *testing.T) {
	var m peerMachine
	for i, step := range []struct {
		entry              string
		connected, isTaken bool
	}{
		{"0x2 aa", true, false},
		{"0x2 aa", true, false},
		{"0x2 aa", false, false}, // the member has stopped
		{"0x0 00", false, false}, // its machine is off
		{"0x2 bb", true, false},  // the connection has not failed yet
		{"0x2 bb", false, true},
		{"0x2 bb", true, false}, // the member has moved
		{"0x2 bb", false, false},
	} {
		table := "10.0.0.30 0x1 0x2 cc * eth0\n10.0.0.3 0x1 " + step.entry + " * eth0\n"
		peer := transport.PeerStatus{Connected: step.connected, Addr: "10.0.0.3:2380"}
		if got := m.measure(peer, func(ip string) string { return hardwareIn(table, ip) }); got != step.isTaken {
			t.Errorf("step %d: got %v, want %v", i, got, step.isTaken)
		}
	}
}

func TestTakenAddressNeedsSeveralMeasurements(t *testing.T) {
	var seen streaks
	for i, want := range []int{0, 0, 0, 0, 1} {
		if got := seen.confirmed([]kv.Finding{kv.NewFinding("address_taken", "n3", "", "")}); len(got) != want {
			t.Errorf("measurement %d: got %d findings, want %d", i, len(got), want)
		}
	}
}
