package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
)

// SelfSigned returns the paths of a self-signed certificate and its key in dir. It creates them for
// the given hosts if they are missing or expired. Clients cannot verify such a certificate: it
// provides encryption, but no authentication.
func SelfSigned(dir string, hosts []string, validity time.Duration) (cert, key string, err error) {
	return selfSigned(vfs.OS(), dir, hosts, validity)
}

func selfSigned(disk vfs.FS, dir string, hosts []string, validity time.Duration) (cert, key string, err error) {
	cert, key = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	pair, err := readPair(func(path string) ([]byte, error) { return vfs.ReadFile(disk, path) }, cert, key)
	switch {
	case err == nil && time.Now().Before(pair.Leaf.NotAfter):
		return cert, key, nil
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return "", "", err
	}
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", "", fmt.Errorf("create a private key: %w", err)
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return "", "", fmt.Errorf("create a certificate: %w", err)
	}
	template := &x509.Certificate{
		SerialNumber: serial, Subject: pkix.Name{Organization: []string{"concord"}},
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(validity),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		// IsCA lets clients use this certificate as a trusted root.
		BasicConstraintsValid: true, IsCA: true,
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else if host != "" {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &private.PublicKey, private)
	if err != nil {
		return "", "", fmt.Errorf("create a certificate: %w", err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return "", "", fmt.Errorf("encode the private key: %w", err)
	}
	return cert, key, replacePair(disk, cert, key, der, secret)
}

// replacePair replaces a certificate file and its key file. It removes the certificate first and
// writes it last, so that a crash cannot leave a mismatched pair, which would make every later
// start fail.
func replacePair(disk vfs.FS, cert, key string, der, secret []byte) error {
	dir := filepath.Dir(cert)
	if err := disk.MkdirAll(dir); err != nil {
		return err
	}
	if err := disk.Remove(cert); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := disk.SyncDir(dir); err != nil {
		return err
	}
	if err := vfs.ReplaceFile(disk, key, []byte(encodePEM("PRIVATE KEY", secret))); err != nil {
		return err
	}
	return vfs.ReplaceFile(disk, cert, []byte(encodePEM("CERTIFICATE", der)))
}

func writePEM(path, kind string, der []byte) error {
	return atomicfile.Replace(path, []byte(encodePEM(kind, der)))
}
