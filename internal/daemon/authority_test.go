package daemon

import (
	"crypto/x509"
	"net"
	"net/netip"
	"strings"
	"testing"
)

func TestAdvertisedNameIsCertified(t *testing.T) {
	dns := map[string]string{
		"n1.example.com": "10.0.0.1", "n2.example.com": "127.0.1.1", "alias.example.com": "10.0.0.2",
		"all.example.com": "10.0.0.1 10.0.0.2", "localhost": "127.0.0.1",
	}
	m := ownMachine{host: "n2", addrs: []netip.Addr{netip.MustParseAddr("10.0.0.2")}, lookup: func(name string) (found []netip.Addr) {
		for addr := range strings.FieldsSeq(dns[name]) {
			found = append(found, netip.MustParseAddr(addr))
		}
		return found
	}}
	for names, want := range map[string]string{
		"n2.example.com 10.0.0.2":                 "10.0.0.2:2379",
		"localhost n1.example.com n2.example.com": "n2.example.com:2379",
		"all.example.com alias.example.com":       "alias.example.com:2379",
		"*.example.com":                           "n2.example.com:2379",
		"localhost n1.example.com n2.unknown":     "",
	} {
		cert := new(x509.Certificate)
		for name := range strings.FieldsSeq(names) {
			if ip := net.ParseIP(name); ip != nil {
				cert.IPAddresses = append(cert.IPAddresses, ip)
			} else {
				cert.DNSNames = append(cert.DNSNames, name)
			}
		}
		if got := strings.Join(m.certified([]string{"10.0.0.2:2379", "[2001:db8::2]:2379"}, cert), " "); got != want {
			t.Errorf("certificate for %s: advertised %q, want %q", names, got, want)
		}
	}
}
