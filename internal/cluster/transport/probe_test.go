package transport

import (
	"errors"
	"testing"
)

func TestProbeTestsTheAddressAndKeepsTheLink(t *testing.T) {
	a, b := pair(t, tcpNetwork{}, nil)
	a.SetPeer(2, a.addr, b.addr)
	if err := a.Probe(t.Context(), 2); err != nil {
		t.Errorf("with one right address: %v", err)
	}
	a.noEvent(t)
	b.noEvent(t)
	a.SetPeer(2, a.addr)
	if err := a.Probe(t.Context(), 2); !errors.As(err, new(*RejectedError)) {
		t.Errorf("got %v, want the rejection of a wrong member", err)
	}
}

func TestRestartIsNoCut(t *testing.T) {
	a, b := pair(t, tcpNetwork{}, nil)
	cut := errors.New("reset")
	(*a.peers.Load())[2].link.Load().fail(cut)
	a.waitEvent(t, false, 2)
	a.waitEvent(t, true, 2)
	b.stop()
	a.waitEvent(t, false, 2)
	a.SetPeer(2, start(t, tcpNetwork{}, 2, nil).addr)
	a.waitEvent(t, true, 2)
	if s := a.Peers()[0]; s.Cuts != 1 || !errors.Is(s.CutErr, cut) {
		t.Errorf("got %d cuts (%v), want only the reset", s.Cuts, s.CutErr)
	}
}
