package contacts

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestAddressesFollowMachine(t *testing.T) {
	ip := "10.0.0.1"
	network := &Network{
		IPs:   func() []netip.Addr { return []netip.Addr{netip.MustParseAddr(ip)} },
		Route: func(string) []string { return []string{ip + ":2380"} },
	}
	self := kv.Member{ID: 1, PeerAddrs: []string{"10.0.0.1:2380", "192.0.2.1:2380"}, ClientAddrs: []string{"10.0.0.1:2379", "n1:2379"}}
	a := NewAddresses(self, 1, network, func(_, _ []string) {})
	for _, step := range []struct{ machine, want string }{
		{"10.0.0.1", "10.0.0.1"}, {"10.0.0.11", "10.0.0.11"}, {"127.0.0.1", "10.0.0.11"}, {"10.0.0.1", "10.0.0.1"},
	} {
		ip = step.machine
		a.followMachine(nil, links{})
		peer, client := a.Own()
		want := []string{step.want + ":2380", "192.0.2.1:2380", step.want + ":2379", "n1:2379"}
		if got := slices.Concat(peer, client); !slices.Equal(got, want) {
			t.Errorf("addresses on a machine with %s: %v, want %v", ip, got, want)
		}
	}
}

func TestMemberRefutesTheAddressOfItsCopy(t *testing.T) {
	a := NewAddresses(kv.Member{ID: 1, PeerAddrs: []string{"original:1"}}, 1, nil, nil)
	copied := Announcement{Addrs: []string{"copy:1"}, Start: 2}
	a.learn(&Card{Member: 1}, &Card{Member: 2, Announced: map[kv.MemberID]Announcement{1: copied}})
	if own := a.announcement(); !own.newerThan(copied) || own.Addrs[0] != "original:1" {
		t.Errorf("%+v does not replace %+v", own, copied)
	}
}

func TestLateNetworkReplacesProvisionalAddress(t *testing.T) {
	route := "127.0.0.1:2380"
	network := &Network{
		IPs:         func() []netip.Addr { return []netip.Addr{netip.MustParseAddr("127.0.0.1")} },
		Route:       func(string) []string { return []string{route} },
		Provisional: []netip.AddrPort{netip.MustParseAddrPort(route)},
	}
	self := kv.Member{ID: 1, PeerAddrs: []string{route}, ClientAddrs: []string{"127.0.0.1:2379"}}
	a := NewAddresses(self, 1, network, func(_, _ []string) {})
	for _, route = range []string{"127.0.0.1:2380", "10.0.0.1:2380"} {
		a.followMachine(nil, links{})
		want := []string{route, "127.0.0.1:2379"}
		if got := slices.Concat(a.Own()); !slices.Equal(got, want) {
			t.Errorf("addresses: %v, want %v", got, want)
		}
	}
}

func TestGuessIsReconsidered(t *testing.T) {
	const guess, route = "10.1.0.1:2380", "10.0.0.1:2380"
	ips := []netip.Addr{netip.MustParseAddr("10.1.0.1"), netip.MustParseAddr("10.0.0.1")}
	peers := []string{"10.0.0.2:2380"}
	for name, c := range map[string]struct {
		guessed []string
		links   links
		want    []string // after each check
	}{
		"reached elsewhere":  {[]string{guess}, links{ips[1:], peers}, []string{route, route}},
		"not reached":        {[]string{guess}, links{nil, peers}, []string{guess, route, route}},
		"the guess works":    {[]string{guess}, links{ips, peers}, []string{guess, guess}},
		"no peer runs":       {[]string{guess}, links{}, []string{guess, guess}},
		"set by an operator": {nil, links{ips[1:], peers}, []string{guess, guess}},
	} {
		network := &Network{IPs: func() []netip.Addr { return ips }, Route: func(string) []string { return []string{route} }, Guessed: c.guessed}
		a := NewAddresses(kv.Member{ID: 1, PeerAddrs: []string{guess}}, 1, network, func(_, _ []string) {})
		for i, want := range c.want {
			a.followMachine(nil, c.links)
			if got, _ := a.Own(); !slices.Equal(got, []string{want}) {
				t.Errorf("%s, check %d: addresses %v, want %s", name, i, got, want)
			}
		}
	}
}
