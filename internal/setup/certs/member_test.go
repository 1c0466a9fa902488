package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/sys/atomicfile"
)

func authorityInMemory(t *testing.T, life time.Duration) (Keys, *Authority) {
	t.Helper()
	keys, err := NewKeys("test authority", life)
	if err != nil {
		t.Fatal(err)
	}
	a, err := keys.Authority()
	if err != nil {
		t.Fatal(err)
	}
	return keys, a
}

func verifyAt(cert *tls.Certificate, a *Authority, host string, now time.Time, use x509.ExtKeyUsage) error {
	roots := x509.NewCertPool()
	roots.AddCert(a.cert)
	_, err := cert.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: host, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{use}})
	return err
}

func TestMemberRenewsCertificate(t *testing.T) {
	_, a := authorityInMemory(t, AuthorityLifetime)
	host, start := "10.0.0.1", time.Now()
	i := &issuer{authority: a, hosts: func() []string { return []string{host} }, log: slog.New(slog.DiscardHandler)}
	var last *tls.Certificate
	for _, step := range []struct {
		name    string
		after   time.Duration
		host    string
		renewed bool
	}{
		{"start", 0, "10.0.0.1", true},
		{"an hour later", time.Hour, "10.0.0.1", false},
		{"a day later", 25 * time.Hour, "10.0.0.1", true},
		{"new address", 26 * time.Hour, "10.0.0.2", true},
		{"after two years of downtime", 2 * 365 * 24 * time.Hour, "10.0.0.2", true},
		{"the clock was corrected", 27 * time.Hour, "10.0.0.2", true},
	} {
		now := start.Add(step.after)
		host = step.host
		cert, err := i.certificate(now)
		if err != nil {
			t.Fatal(err)
		}
		err = errors.Join(verifyAt(cert, a, host, now, x509.ExtKeyUsageServerAuth), verifyAt(cert, a, MemberName, now, x509.ExtKeyUsageServerAuth))
		if err != nil || (cert != last) != step.renewed {
			t.Errorf("%s: renewed %v, error %v; want renewed %v", step.name, cert != last, err, step.renewed)
		}
		if verifyAt(cert, a, "", now, x509.ExtKeyUsageClientAuth) == nil || cert.Leaf.NotAfter.After(now.Add(memberLifetime)) {
			t.Errorf("%s: the certificate is valid for clients, or for more than 90 days", step.name)
		}
		last = cert
	}
}

func TestMemberWithExpiredAuthority(t *testing.T) {
	_, a := authorityInMemory(t, time.Hour)
	var log strings.Builder
	i := &issuer{authority: a, hosts: func() []string { return nil }, log: slog.New(slog.NewTextHandler(&log, nil))}
	cert, err := i.certificate(time.Now().Add(48 * time.Hour))
	if err != nil || !cert.Leaf.NotAfter.Equal(a.Expires()) || !strings.Contains(log.String(), "authority has expired") {
		t.Errorf("error %v, log %q; want a certificate that ends with the authority, and a message", err, log.String())
	}
}

func TestPinVerify(t *testing.T) {
	_, own := authorityInMemory(t, AuthorityLifetime)
	_, foreign := authorityInMemory(t, AuthorityLifetime)
	leaf := func(a *Authority, host string, now time.Time) *x509.Certificate {
		cert, err := a.signMember([]string{host}, now)
		if err != nil {
			t.Fatal(err)
		}
		return cert.Leaf
	}
	now := time.Now()
	for name, c := range map[string]struct {
		chain []*x509.Certificate
		want  string
	}{
		"member":             {[]*x509.Certificate{leaf(own, MemberName, now), own.cert}, ""},
		"foreign":            {[]*x509.Certificate{leaf(foreign, MemberName, now), foreign.cert}, ErrOtherAuthority.Error()},
		"appended authority": {[]*x509.Certificate{leaf(foreign, MemberName, now), foreign.cert, own.cert}, ErrOtherAuthority.Error()},
		"not a member":       {[]*x509.Certificate{leaf(own, "web", now), own.cert}, ErrOtherAuthority.Error()},
		"wrong clock":        {[]*x509.Certificate{leaf(own, MemberName, now.Add(48*time.Hour)), own.cert}, "clock"},
	} {
		if err := own.Pin().Verify(c.chain); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestAuthorityFiles(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		if err := atomicfile.Replace(filepath.Join(dir, name), []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	keys, _ := authorityInMemory(t, AuthorityLifetime)
	other, _ := authorityInMemory(t, AuthorityLifetime)
	write("ca.pem", keys.Key+other.Authorities+keys.Authorities)
	write("ca.key", keys.Key)
	write("other.pem", keys.Authorities)
	if got, err := ReadKeys(dir); err != nil || got.Authorities != other.Authorities+keys.Authorities {
		t.Errorf("ReadKeys: %v, %q; want only the certificates", err, got.Authorities)
	}
	files := Files{Authority: dir, Hosts: func() []string { return nil }}
	if _, err := Open(files, nil); err != nil {
		t.Errorf("the second authority has the key: %v", err)
	}
	clients := files
	clients.CA, clients.RequireClient = filepath.Join(dir, "other.pem"), true
	if _, err := Open(clients, nil); err == nil || !strings.Contains(err.Error(), "any user") {
		t.Errorf("the authority of the members is also that of the clients: %v; want a rejection", err)
	}
	if err := os.Chmod(filepath.Join(dir, "ca.key"), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(files, nil); !errors.As(err, new(*ExposedError)) {
		t.Errorf("readable key: %v; want an ExposedError", err)
	}
}
