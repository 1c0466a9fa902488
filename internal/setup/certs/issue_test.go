package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/need"
)

// testAuthority is an Authority in a temporary directory.
type testAuthority struct {
	*Authority
	t   *testing.T
	dir string
}

func newTestAuthority(t *testing.T) *testAuthority {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "tls")
	if _, err := NewAuthority(dir, "test", AuthorityLifetime); err != nil {
		t.Fatal(err)
	}
	a, err := OpenAuthority(dir)
	if err != nil {
		t.Fatal(err)
	}
	return &testAuthority{a, t, dir}
}

func (i *testAuthority) path(name string) string { return filepath.Join(i.dir, name) }

func (i *testAuthority) issue(file string, c Certificate) Files {
	i.t.Helper()
	f := Files{Cert: i.path(file + ".pem"), Key: i.path(file + ".key"), CA: i.path("ca.pem")}
	if err := i.Issue(f.Cert, f.Key, c); err != nil {
		i.t.Fatal(err)
	}
	return f
}

// Servers and clients accept the certificates of their authority, but only for the intended use.
func TestIssue(t *testing.T) {
	i := newTestAuthority(t)
	server := i.issue("n1", Certificate{Name: "n1", Hosts: []string{"127.0.0.1", "localhost", "*.example.com"}, Server: true})
	server.RequireClient = true
	alice := i.issue("alice", Certificate{Name: "alice", Client: true})
	both := i.issue("both", Certificate{Name: "both", Hosts: []string{"127.0.0.1"}, Server: true, Client: true})
	elsewhere := i.issue("elsewhere", Certificate{Name: "n2", Hosts: []string{"10.0.0.1"}, Server: true})
	stranger := newTestAuthority(t).issue("alice", Certificate{Name: "alice", Client: true})
	stranger.CA = i.path("ca.pem")
	strict := func(f Files) Files { f.RequireClient = true; return f }
	for name, c := range map[string]struct {
		server, client Files
		ok             bool
	}{
		"client":                       {server, alice, true},
		"peer":                         {strict(both), both, true},
		"server certificate as client": {server, elsewhere, false},
		"another host":                 {strict(elsewhere), alice, false},
		"another authority":            {server, stranger, false},
		"client certificate as server": {strict(alice), alice, false},
	} {
		_, serverErr, clientErr := handshake(t, serverConfig(t, c.server), open(t, c.client, nil).Client())
		if ok := serverErr == nil && clientErr == nil; ok != c.ok {
			t.Errorf("%s: server error %v, client error %v", name, serverErr, clientErr)
		}
	}
	leaf := leafOf(t, server.Cert)
	if leaf.IsCA || leaf.Subject.CommonName != "n1" || leaf.VerifyHostname("a.example.com") != nil || len(leaf.AuthorityKeyId) == 0 ||
		leaf.PublicKeyAlgorithm != x509.ECDSA || time.Until(leaf.NotAfter) > CertificateLifetime || time.Until(leaf.NotAfter) < CertificateLifetime-time.Hour {
		t.Errorf("%+v", leaf)
	}
	ca := leafOf(t, i.path("ca.pem"))
	if !ca.IsCA || !ca.MaxPathLenZero || ca.KeyUsage&x509.KeyUsageCertSign == 0 || len(ca.SubjectKeyId) == 0 {
		t.Errorf("%+v", ca)
	}
	for _, key := range []string{"ca.key", "n1.key", "alice.key"} {
		if info, err := os.Stat(i.path(key)); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: got mode %v, %v, want 0600", key, info.Mode(), err)
		}
	}
}

func leafOf(t *testing.T, path string) *x509.Certificate {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(path, strings.TrimSuffix(path, ".pem")+".key")
	if err != nil {
		t.Fatal(err)
	}
	return pair.Leaf
}

// Existing files are not overwritten, and invalid certificates are not issued.
func TestInvalidIssue(t *testing.T) {
	i := newTestAuthority(t)
	alice := i.issue("alice", Certificate{Name: "alice", Client: true})
	if err := i.Issue(alice.Cert, alice.Key, Certificate{Name: "alice", Client: true}); !errors.Is(err, fs.ErrExist) {
		t.Errorf("existing certificate: %v", err)
	}
	if err := os.Remove(alice.Cert); err != nil {
		t.Fatal(err)
	}
	if err := i.Issue(alice.Cert, alice.Key, Certificate{Name: "alice", Client: true}); !errors.Is(err, fs.ErrExist) {
		t.Errorf("existing key: %v", err)
	}
	if _, err := NewAuthority(i.dir, "test", AuthorityLifetime); !errors.Is(err, fs.ErrExist) {
		t.Errorf("existing authority: %v", err)
	}
	for _, c := range []Certificate{
		{Name: "test", Client: true}, {Name: "", Client: true}, {Name: strings.Repeat("x", maxCommonName+1), Client: true}, {Name: "a\nb", Client: true},
		{Name: "a", Server: true, Hosts: []string{"a b"}}, {Name: "a", Server: true, Hosts: []string{"host:1"}},
		{Name: "a", Server: true, Hosts: []string{""}}, {Name: "a", Server: true, Hosts: []string{"https://x"}},
		{Name: "a", Server: true, Hosts: []string{"é"}}, {Name: "j\xe9", Client: true},
	} {
		if err := i.Issue(i.path("x.pem"), i.path("x.key"), c); err == nil || strings.HasPrefix(err.Error(), "sign ") {
			t.Errorf("%+v: got %v, want an error that names the invalid field", c, err)
		}
	}
	if _, err := os.Stat(i.path("x.key")); !errors.Is(err, fs.ErrNotExist) {
		t.Error("a key without a certificate remains")
	}
	if _, err := OpenAuthority(t.TempDir()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("OpenAuthority in an empty directory: %v", err)
	}
	if err := os.Chmod(i.path("ca.key"), 0o644); err != nil {
		t.Fatal(err)
	}
	exposed := (*ExposedError)(nil)
	if _, err := OpenAuthority(i.dir); !errors.As(err, &exposed) {
		t.Errorf("OpenAuthority with a readable key: %v", err)
	}
	short := filepath.Join(t.TempDir(), "short")
	a, err := NewAuthority(short, "short", time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if err := a.Issue(filepath.Join(short, "a.pem"), filepath.Join(short, "a.key"), Certificate{Name: "a", Client: true}); err != nil {
		t.Fatal(err)
	}
	if leaf := leafOf(t, filepath.Join(short, "a.pem")); time.Until(leaf.NotAfter) > time.Minute {
		t.Errorf("the certificate expires after its authority: %v", leaf.NotAfter)
	}
}

// TestCheckSecret tests all relevant file modes.
func TestCheckSecret(t *testing.T) { need.EachUser(t, testCheckSecret) }

func testCheckSecret(t *testing.T, root bool) {
	path := filepath.Join(t.TempDir(), "secret")
	if err := CreateFile(path, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	// The group may read files of root.
	for mode, good := range map[fs.FileMode]bool{0o600: true, 0o400: true, 0o640: root, 0o440: root, 0o660: false, 0o644: false, 0o604: false, 0o602: false, 0o777: false} {
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
		if err := CheckSecretFile(path); (err == nil) != good {
			t.Errorf("mode %o: %v", mode, err)
		}
	}
	if CheckSecretFile(path+"x") == nil {
		t.Error("no error for a missing file")
	}
	if err := CheckSecretFile(os.DevNull); err != nil {
		t.Error(err)
	}
	if err := CreateFile(path, nil, 0o600); !errors.Is(err, fs.ErrExist) {
		t.Errorf("existing file: %v", err)
	}
}

// Certificates are renewed while clients connect. Every handshake succeeds, new connections use the
// new certificate, and existing connections continue.
func TestRenewUnderLoad(t *testing.T) {
	i := newTestAuthority(t)
	files := i.issue("n1", Certificate{Name: "n1", Hosts: []string{"127.0.0.1"}, Server: true})
	files.RequireClient = true
	alice := i.issue("alice", Certificate{Name: "alice", Client: true})
	cfg, err := open(t, files, slog.New(slog.DiscardHandler)).Server()
	if err != nil {
		t.Fatal(err)
	}
	addr, end := serveEchoes(t, cfg)
	defer end()
	client := open(t, alice, nil)
	dial := func() *tls.Conn {
		c, err := tls.Dial("tcp", addr, client.Client())
		if err == nil {
			err = ping(c)
		}
		if err != nil {
			panic(err) // called from several goroutines
		}
		return c
	}
	stands := dial()
	defer stands.Close()
	var load sync.WaitGroup
	var made atomic.Int64
	done := make(chan struct{})
	for range 4 {
		load.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				_ = dial().Close() // the server has responded
				made.Add(1)
			}
		})
	}
	for range 10 {
		if _, err := i.Renew(files.Cert, files.Key, 0); err != nil {
			t.Fatal(err)
		}
		if _, err := i.Renew(alice.Cert, alice.Key, time.Hour); err != nil {
			t.Fatal(err)
		}
		want := leafOf(t, files.Cert)
		c := dial()
		if got := c.ConnectionState().PeerCertificates[0]; got.SerialNumber.Cmp(want.SerialNumber) != 0 || got.VerifyHostname("127.0.0.1") != nil {
			t.Errorf("got certificate %v, want %v", got.SerialNumber, want.SerialNumber)
		}
		_ = c.Close() // the server has responded
		if err := ping(stands); err != nil {
			t.Errorf("existing connection: %v", err)
		}
	}
	close(done)
	load.Wait()
	if made.Load() == 0 {
		t.Error("no client connected during the test")
	}
}

// serveEchoes runs an echo server until end is called.
func serveEchoes(t *testing.T, cfg *tls.Config) (addr string, end func()) {
	t.Helper()
	l, err := tls.Listen("tcp", "127.0.0.1:0", cfg)
	if err != nil {
		t.Fatal(err)
	}
	var served sync.WaitGroup
	served.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			served.Go(func() { echo(conn) })
		}
	})
	return l.Addr().String(), func() {
		_ = l.Close() // ends Accept
		served.Wait()
	}
}

func echo(conn net.Conn) {
	defer conn.Close()
	for b := make([]byte, 1); ; {
		if _, err := conn.Read(b); err != nil {
			return
		}
		if _, err := conn.Write(b); err != nil {
			return
		}
	}
}

func ping(c *tls.Conn) error {
	if _, err := c.Write([]byte{1}); err != nil {
		return err
	}
	_, err := c.Read(make([]byte, 1))
	return err
}

// TestRenewKeepsOwner checks that a renewed certificate has the mode and the owner of the old one,
// so that the members can still read it.
func TestRenewKeepsOwner(t *testing.T) { need.EachUser(t, testRenewKeepsOwner) }

func testRenewKeepsOwner(t *testing.T, root bool) {
	dir := t.TempDir()
	a, err := NewAuthority(dir, "authority", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	cert, key := filepath.Join(dir, "n1.pem"), filepath.Join(dir, "n1.key")
	if err := a.Issue(cert, key, Certificate{Name: "n1", Server: true}); err != nil {
		t.Fatal(err)
	}
	const user, group = 65534, 65533
	if root {
		err = os.Chown(cert, user, group)
	}
	if err := errors.Join(err, os.Chmod(cert, 0o640)); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(cert)
	if err == nil {
		err = os.WriteFile(cert, append([]byte("\uFEFF"), data...), 0o640) // members accept a byte-order mark
	}
	if err != nil {
		t.Fatal(err)
	}
	link := filepath.Join(dir, "link.pem")
	if err := os.Symlink(cert, link); err != nil {
		t.Fatal(err)
	}
	if _, err := a.Renew(link, key, 0); err != nil {
		t.Fatal(err)
	}
	if target, err := os.Readlink(link); target != cert {
		t.Errorf("the symbolic link was replaced: %v", err)
	}
	info, err := os.Stat(cert)
	if err != nil || info.Mode().Perm() != 0o640 {
		t.Errorf("the renewed certificate has mode %v, want 0640 (%v)", info.Mode(), err)
	}
	if u, g, _ := vfs.Owner(info); root && (u != user || g != group) {
		t.Errorf("the renewed certificate belongs to %d:%d, want %d:%d", u, g, user, group)
	}
}
