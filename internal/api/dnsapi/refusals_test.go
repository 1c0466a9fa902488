package dnsapi

import (
	"net"
	"testing"

	"github.com/miekg/dns"

	"github.com/concord-kv/concord/internal/diagnosis"
)

func TestEmptyAnswerCountsOnlyForUnknownTag(t *testing.T) {
	for name, want := range map[string]bool{
		"v3.web": true, "_web._v3": true,
		"v2.web": false, "v6.web": false, "2.web": false, "_web._tcp": false, "down": false, "v3.down": false,
	} {
		s, got := newTestServer(newTestSource()), false
		s.cfg.Refused = func(net.Addr, *diagnosis.Refusal) { got = true }
		ask(t, s, newQuery(name+".service.concord", dns.TypeA, 0), overUDP)
		if got != want {
			t.Errorf("%s: counted: %v, want %v", name, got, want)
		}
	}
}
