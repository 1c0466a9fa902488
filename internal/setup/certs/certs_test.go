package certs

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/crashpoint"
	"github.com/concord-kv/concord/test/harness/slowdns"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	slowdns.Install()
	goleak.VerifyTestMain(m)
}

// authority signs certificates and writes them to its directory.
type authority struct {
	t      *testing.T
	dir    string
	cert   *x509.Certificate
	key    *ecdsa.PrivateKey
	serial int64
}

func newOwnAuthority(t *testing.T, name string) *authority {
	t.Helper()
	a := &authority{t: t, dir: t.TempDir()}
	a.key = a.newKey()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage:  x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &a.key.PublicKey, a.key)
	if err == nil {
		a.cert, err = x509.ParseCertificate(der)
	}
	if err != nil {
		t.Fatal(err)
	}
	a.write("ca.pem", "CERTIFICATE", der)
	return a
}

func (a *authority) newKey() *ecdsa.PrivateKey {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}
	return key
}

func (a *authority) pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(a.cert)
	return pool
}

func (a *authority) path(name string) string { return filepath.Join(a.dir, name) }

func (a *authority) write(name, kind string, der []byte) {
	a.t.Helper()
	// Replace the file atomically, as operators should.
	if err := writePEM(a.path(name), kind, der); err != nil {
		a.t.Fatal(err)
	}
}

// issue creates NAME.pem and NAME.key with a common name and alternative names.
func (a *authority) issue(name, cn string, alt ...string) (cert, key string) {
	a.t.Helper()
	a.serial++
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1000 + a.serial), Subject: pkix.Name{CommonName: cn},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, s := range alt {
		if ip := net.ParseIP(s); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, s)
		}
	}
	private := a.newKey()
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, &private.PublicKey, a.key)
	if err != nil {
		a.t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		a.t.Fatal(err)
	}
	a.write(name+".key", "PRIVATE KEY", secret)
	a.write(name+".pem", "CERTIFICATE", der)
	return a.path(name + ".pem"), a.path(name + ".key")
}

// revoke writes crl.pem with the given serial numbers.
func (a *authority) revoke(serials ...int64) string {
	a.t.Helper()
	list := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour)}
	for _, s := range serials {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: big.NewInt(s), RevocationTime: time.Now()})
	}
	der, err := x509.CreateRevocationList(rand.Reader, list, a.cert, a.key)
	if err != nil {
		a.t.Fatal(err)
	}
	a.write("crl.pem", "X509 CRL", der)
	return a.path("crl.pem")
}

// handshake returns the connection state of the client and the errors of both sides.
func handshake(t *testing.T, server, client *tls.Config) (state tls.ConnectionState, serverErr, clientErr error) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	ended := make(chan error, 1)
	go func() {
		raw, err := l.Accept()
		if err != nil {
			ended <- err
			return
		}
		defer raw.Close()
		conn := tls.Server(raw, server)
		if err = conn.HandshakeContext(t.Context()); err == nil {
			_, err = conn.Write([]byte("x")) // confirms to the client that it was accepted
		}
		ended <- err
	}()
	cfg := client.Clone()
	if cfg.ServerName == "" {
		cfg.ServerName = "127.0.0.1"
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	raw, err := (&net.Dialer{}).DialContext(ctx, "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	conn := tls.Client(raw, cfg)
	if clientErr = conn.HandshakeContext(ctx); clientErr == nil {
		state = conn.ConnectionState()
		_, clientErr = conn.Read(make([]byte, 1))
	}
	raw.Close()
	return state, <-ended, clientErr
}

func open(t *testing.T, f Files, log *slog.Logger) *Source {
	t.Helper()
	s, err := Open(f, log)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func serverConfig(t *testing.T, f Files) *tls.Config {
	t.Helper()
	cfg, err := open(t, f, nil).Server("h2", "http/1.1")
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestClientVerification(t *testing.T) {
	ours, theirs := newOwnAuthority(t, "ours"), newOwnAuthority(t, "theirs")
	cert, key := ours.issue("server", "server", "127.0.0.1")
	aliceCert, aliceKey := ours.issue("alice", "alice", "alice.test")
	bobCert, bobKey := ours.issue("bob", "bob")
	farCert, farKey := ours.issue("far", "far", "192.0.2.1")
	evilCert, evilKey := theirs.issue("alice", "alice", "alice.test")
	strict := Files{Cert: cert, Key: key, CA: ours.path("ca.pem"), RequireClient: true}
	with := func(change func(*Files)) Files { f := strict; change(&f); return f }
	as := func(cert, key string) Files { return Files{Cert: cert, Key: key, CA: ours.path("ca.pem")} }
	nobody := Files{CA: ours.path("ca.pem")}
	for name, c := range map[string]struct {
		server, client Files
		ok             bool
	}{
		"no client certificate required":           {Files{Cert: cert, Key: key}, nobody, true},
		"missing client certificate":               {strict, nobody, false},
		"good":                                     {strict, as(bobCert, bobKey), true},
		"client certificate of another authority":  {strict, as(evilCert, evilKey), false},
		"server certificate of another authority":  {Files{Cert: evilCert, Key: evilKey}, nobody, false},
		"unverified server":                        {Files{Cert: evilCert, Key: evilKey}, Files{TrustServer: true}, true},
		"allowed common name":                      {with(func(f *Files) { f.AllowedCNs = []string{"x", "bob"} }), as(bobCert, bobKey), true},
		"other common name":                        {with(func(f *Files) { f.AllowedCNs = []string{"x", "bo"} }), as(bobCert, bobKey), false},
		"allowed alternative name":                 {with(func(f *Files) { f.AllowedNames = []string{"alice.test"} }), as(aliceCert, aliceKey), true},
		"other alternative name":                   {with(func(f *Files) { f.AllowedNames = []string{"alice.test"} }), as(bobCert, bobKey), false},
		"revoked":                                  {with(func(f *Files) { f.CRL = ours.revoke(1003) }), as(bobCert, bobKey), false},
		"other certificate revoked":                {with(func(f *Files) { f.CRL = ours.revoke(1003) }), as(aliceCert, aliceKey), true},
		"same serial revoked by another authority": {with(func(f *Files) { f.CRL = theirs.revoke(1003) }), as(bobCert, bobKey), true},
		"revoked server certificate":               {Files{Cert: cert, Key: key}, Files{CA: ours.path("ca.pem"), CRL: ours.revoke(1001, 1003)}, false},
		"matching address":                         {with(func(f *Files) { f.MatchAddress = true }), as(cert, key), true},
		"other address":                            {with(func(f *Files) { f.MatchAddress = true }), as(farCert, farKey), false},
		"certificate without address":              {with(func(f *Files) { f.MatchAddress = true }), as(bobCert, bobKey), true},
		"separate client certificate":              {strict, Files{Cert: evilCert, Key: evilKey, ClientCert: bobCert, ClientKey: bobKey, CA: ours.path("ca.pem")}, true},
		"TLS 1.3 as minimum":                       {with(func(f *Files) { f.MinVersion = tls.VersionTLS13 }), as(bobCert, bobKey), true},
		"no common TLS version":                    {with(func(f *Files) { f.MinVersion = tls.VersionTLS13 }), Files{CA: ours.path("ca.pem"), MaxVersion: tls.VersionTLS12}, false},
		"configured cipher suite":                  {with(func(f *Files) { f.Suites, f.MaxVersion = defaultSuites[:1], tls.VersionTLS12 }), as(bobCert, bobKey), true},
	} {
		_, serverErr, clientErr := handshake(t, serverConfig(t, c.server), open(t, c.client, nil).Client())
		if ok := serverErr == nil && clientErr == nil; ok != c.ok {
			t.Errorf("%s: server error %v, client error %v", name, serverErr, clientErr)
		}
	}
	// The server can read the common name of the client.
	l := serverConfig(t, strict)
	var seen string
	inner := l.GetConfigForClient
	l.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		cfg, err := inner(h)
		judge := cfg.VerifyConnection
		cfg.VerifyConnection = func(s tls.ConnectionState) error {
			seen = s.VerifiedChains[0][0].Subject.CommonName
			return judge(s)
		}
		return cfg, err
	}
	if _, _, err := handshake(t, l, open(t, as(aliceCert, aliceKey), nil).Client()); err != nil || seen != "alice" {
		t.Errorf("got common name %q, %v", seen, err)
	}
}

// Clients with only obsolete TLS versions or cipher suites are rejected.
func TestObsoleteTLSIsRejected(t *testing.T) {
	ca := newOwnAuthority(t, "ca")
	cert, key := ca.issue("server", "server", "127.0.0.1")
	for name, old := range map[string]*tls.Config{
		"TLS 1.1": {MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11, InsecureSkipVerify: true},
		"CBC":     {MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA}, InsecureSkipVerify: true},
	} {
		if _, _, err := handshake(t, serverConfig(t, Files{Cert: cert, Key: key}), old); err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
}

type logLines struct{ lines chan string }

func (l logLines) Write(b []byte) (int, error) { l.lines <- string(b); return len(b), nil }

// New files are used from the next handshake. Invalid files are ignored, and each error is logged
// once.
// The metric for the expiry reads the current certificate without a handshake.
func TestCertificateWithoutHandshake(t *testing.T) {
	ca := newOwnAuthority(t, "ca")
	cert, key := ca.issue("server", "first", "127.0.0.1")
	cfg := serverConfig(t, Files{Cert: cert, Key: key, CA: ca.path("ca.pem"), RequireClient: true})
	if cfg.GetCertificate == nil {
		t.Fatal("the configuration does not provide its certificate")
	}
	for _, want := range []string{"first", "the second"} {
		ca.issue("server", want, "127.0.0.1")
		if got, err := cfg.GetCertificate(new(tls.ClientHelloInfo)); err != nil || got.Leaf.Subject.CommonName != want {
			t.Errorf("got another certificate than %q, error %v", want, err)
		}
	}
}

func TestReload(t *testing.T) {
	ca, next := newOwnAuthority(t, "ca"), newOwnAuthority(t, "next")
	cert, key := ca.issue("server", "first", "127.0.0.1")
	lines := make(chan string, 100)
	source := open(t, Files{Cert: cert, Key: key, CA: ca.path("ca.pem"), CRL: ca.revoke(), RequireClient: true},
		slog.New(slog.NewTextHandler(logLines{lines}, nil)))
	server, err := source.Server()
	if err != nil {
		t.Fatal(err)
	}
	bobCert, bobKey := ca.issue("bob", "bob")
	client := open(t, Files{Cert: bobCert, Key: bobKey, CA: ca.path("ca.pem")}, nil)
	check := func(want string) {
		t.Helper()
		state, _, err := handshake(t, server, client.Client())
		got := "refused"
		if err == nil {
			got = state.PeerCertificates[0].Subject.CommonName
		}
		if got != want {
			t.Errorf("got %s (%v), want %s", got, err, want)
		}
	}
	check("first")
	ca.issue("server", "second", "127.0.0.1")
	check("second")
	if err := os.WriteFile(key, []byte("not a key"), 0o600); err != nil {
		t.Fatal(err)
	}
	check("second")
	check("second")
	ca.issue("server", "third", "127.0.0.1")
	check("third")
	ca.revoke(1002)
	check("refused")
	ca.revoke()
	check("third")
	// Replace the authority.
	old, err := os.ReadFile(ca.path("ca.pem"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(next.path("ca.pem"), ca.path("ca.pem")); err != nil {
		t.Fatal(err)
	}
	check("refused")
	if err := os.WriteFile(ca.path("ca.pem"), old, 0o600); err != nil {
		t.Fatal(err)
	}
	check("third")
	if err := os.Remove(cert); err != nil {
		t.Fatal(err)
	}
	check("third")
	close(lines)
	var failed int
	for line := range lines {
		if strings.Contains(line, "cannot load the changed certificates") {
			failed++
		}
	}
	if failed != 2 {
		t.Errorf("got %d errors in the log, want 2", failed)
	}
}

// Authorities accepts files with other blocks, with a byte-order mark and in UTF-16.
func TestAuthoritiesVariants(t *testing.T) {
	ca := newOwnAuthority(t, "ca")
	_, key := ca.issue("server", "server")
	var text string
	for _, path := range []string{key, ca.path("ca.pem")} {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		text += strings.ReplaceAll(string(data), "\n", "\r\n")
	}
	wide := make([]byte, 0, 2*len(text))
	for _, c := range []byte(text) {
		wide = append(wide, c, 0)
	}
	for name, data := range map[string]string{"key first": text, "byte-order mark": "\uFEFF" + text, "UTF-16": "\xff\xfe" + string(wide)} {
		path := ca.path("variant")
		if err := os.WriteFile(path, []byte(data), 0o600); err != nil {
			t.Fatal(err)
		}
		if pool, err := Authorities(path); err != nil || !pool.Equal(ca.pool()) {
			t.Errorf("%s: got another pool, or the error %v", name, err)
		}
	}
}

func TestOpenInvalidFiles(t *testing.T) {
	ca := newOwnAuthority(t, "ca")
	cert, key := ca.issue("server", "server")
	garbage := ca.path("garbage")
	if err := os.WriteFile(garbage, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("x")}), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, f := range map[string]Files{
		"no key":                     {Cert: cert},
		"no certificate":             {ClientKey: key},
		"missing file":               {Cert: cert + "x", Key: key},
		"key does not match":         {Cert: cert, Key: ca.path("ca.pem")},
		"invalid client certificate": {ClientCert: garbage, ClientKey: key},
		"invalid CA":                 {CA: garbage},
		"missing CA":                 {CA: key + "x"},
		"key as CA":                  {CA: os.DevNull},
		"invalid CRL":                {CRL: garbage},
		"missing CRL":                {CRL: garbage + "x"},
	} {
		if _, err := Open(f, nil); err == nil {
			t.Errorf("%s: Open returned no error", name)
		}
	}
	if _, err := open(t, Files{CA: ca.path("ca.pem")}, nil).Server(); !errors.Is(err, errNoCertificate) {
		t.Errorf("Server without a certificate: %v", err)
	}
}

func TestSelfSigned(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	cert, key, err := SelfSigned(dir, []string{"127.0.0.1", "localhost", ""}, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	first, err := os.ReadFile(cert)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(key); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
	if _, _, err := handshake(t, serverConfig(t, Files{Cert: cert, Key: key}), open(t, Files{CA: cert}, nil).Client()); err != nil {
		t.Error(err)
	}
	for i, c := range []struct {
		before func() error
		kept   bool
	}{
		{func() error { return nil }, true},
		{func() error { return os.Remove(key) }, false},
		{func() error { _, _, err := SelfSigned(filepath.Join(dir, "expired"), nil, -time.Second); return err }, true},
	} {
		if err := c.before(); err != nil {
			t.Fatal(err)
		}
		if _, _, err := SelfSigned(dir, nil, time.Hour); err != nil {
			t.Fatal(err)
		}
		now, err := os.ReadFile(cert)
		if err != nil || (string(now) == string(first)) != c.kept {
			t.Errorf("case %d: certificate kept = %v, %v", i, !c.kept, err)
		}
		first = now
	}
	expired := filepath.Join(dir, "expired", "cert.pem")
	before, err := os.ReadFile(expired)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := SelfSigned(filepath.Join(dir, "expired"), nil, time.Hour); err != nil {
		t.Fatal(err)
	}
	if now, _ := os.ReadFile(expired); string(now) == string(before) {
		t.Error("an expired certificate was kept")
	}
	if err := os.WriteFile(cert, []byte("garbage"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, _, err := SelfSigned(dir, nil, time.Hour); err == nil {
		t.Error("an invalid file was replaced")
	}
}

func TestInterruptedRenewalOfSelfSigned(t *testing.T) {
	crashpoint.Each(t, 10, func(t *testing.T, disk *crashpoint.Disk) {
		if _, _, err := selfSigned(disk, "/d", nil, -time.Second); err != nil {
			t.Fatal(err)
		}
		disk.Interrupt(func() { _, _, _ = selfSigned(disk, "/d", nil, time.Hour) })
		cert, key, err := selfSigned(disk, "/d", nil, time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		if pair, err := readPair(disk.ReadFile, cert, key); err != nil || pair.Leaf.NotAfter.Before(time.Now()) {
			t.Errorf("the next start has no valid certificate: %v", err)
		}
	})
}

// FuzzRevoked checks that arbitrary revocation lists cause no panic.
func FuzzRevoked(f *testing.F) {
	f.Add([]byte("-----BEGIN X509 CRL-----\nMAA=\n-----END X509 CRL-----\n"))
	f.Add([]byte("0\x000\x00"))
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, data []byte) {
		path := filepath.Join(dir, "crl")
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		if all, err := loadRevoked(path); err == nil && all == nil {
			t.Error("got neither a list nor an error")
		}
	})
}
