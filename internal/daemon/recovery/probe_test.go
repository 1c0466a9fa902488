package recovery

import (
	"context"
	"net"
	"slices"
	"testing"
)

func TestFailedLookupIsNoAbsence(t *testing.T) {
	dead := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }}
	if addrs, err := resolve(t.Context(), dead, "n1.test:2380"); err == nil {
		t.Errorf("a lookup without an answer has returned %q, want an error", addrs)
	}
	if addrs, err := resolve(t.Context(), dead, "no..name:2380"); err != nil || len(addrs) > 0 {
		t.Errorf("a name that cannot exist has returned %q and %v, want nothing", addrs, err)
	}
	for _, addr := range []string{"127.0.0.1:2380", "unix:///run/peer"} {
		if addrs, err := resolve(t.Context(), dead, addr); err != nil || !slices.Equal(addrs, []string{addr}) {
			t.Errorf("%s has returned %q and %v, want itself", addr, addrs, err)
		}
	}
}
