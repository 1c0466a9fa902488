package certs

import (
	"crypto/tls"
	"testing"
)

func TestPublicCertificate(t *testing.T) {
	own, public := newOwnAuthority(t, "cluster"), newOwnAuthority(t, "public")
	ownCert, ownKey := own.issue("own", "own", "127.0.0.1", "n1", MemberName)
	cert, key := public.issue("public", "first", "kv.example.com", "*.kv.example.com", "*.concord.internal", "127.0.0.1")
	cfg, err := WithPublic(serverConfig(t, Files{Cert: ownCert, Key: ownKey}), cert, key, nil)
	if err != nil {
		t.Fatal(err)
	}
	check := func(name string, trusted *authority, want string) {
		t.Helper()
		state, _, err := handshake(t, cfg, &tls.Config{ServerName: name, RootCAs: trusted.pool()})
		if err != nil {
			t.Fatalf("name %q: %v", name, err)
		}
		if got := state.PeerCertificates[0].Subject.CommonName; got != want {
			t.Errorf("name %q: got the certificate %q, want %q", name, got, want)
		}
	}
	for _, name := range []string{"kv.example.com", "KV.example.com", "n1.kv.example.com"} {
		check(name, public, "first")
	}
	for _, name := range []string{"127.0.0.1", "n1", MemberName} {
		check(name, own, "own")
	}
	public.issue("public", "renewed", "kv.example.com")
	check("kv.example.com", public, "renewed")
	public.write("public.pem", "CERTIFICATE", []byte("invalid"))
	check("kv.example.com", public, "renewed")

	cert, key = public.issue("address", "kv.example.com", "127.0.0.1")
	if _, err := WithPublic(cfg, cert, key, nil); err == nil {
		t.Error("a certificate without a DNS name: got no error")
	}
}
