package certs

import (
	"crypto/tls"
	"crypto/x509"
	"testing"
	"time"
)

func TestAdopt(t *testing.T) {
	keys := map[rune]Keys{}
	for _, name := range "abx" {
		var err error
		if keys[name], err = NewKeys(string(name), time.Hour); err != nil {
			t.Fatal(err)
		}
	}
	text := func(names string) (pem string) {
		for _, name := range names {
			pem += keys[name].Authorities
		}
		return pem
	}
	for _, c := range []struct {
		trusted, member string
		signer          rune
		appended, want  string // appended is added to the chain without the key of the signer
	}{
		{"a", "ab", 'a', "", "ab"}, {"ab", "a", 'a', "", "ab"}, {"ab", "b", 'b', "", "b"}, {"b", "ab", 'b', "", "ab"},
		{"a", "a", 'a', "x", "a"}, {"a", "ab", 'a', "x", "ab"},
	} {
		authority, err := Keys{Authorities: text(c.member), Key: keys[c.signer].Key}.Authority()
		if err != nil {
			t.Fatal(err)
		}
		cert, err := authority.signMember([]string{MemberName}, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		appended, _ := ParseCertificates(text(c.appended))
		trusted, _ := ParseCertificates(text(c.trusted))
		state := tls.ConnectionState{
			PeerCertificates: append(append([]*x509.Certificate{cert.Leaf}, AuthoritiesIn(cert)...), appended...),
			VerifiedChains:   [][]*x509.Certificate{{cert.Leaf, authority.cert}},
		}
		got := ""
		for _, cert := range Adopt(trusted, &state) {
			got += cert.Subject.CommonName
		}
		if got != c.want {
			t.Errorf("%+v: the client trusts %q", c, got)
		}
	}
}
