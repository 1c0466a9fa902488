package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/rotation"
	"github.com/concord-kv/concord/server"
)

// openKeys makes the member use the cluster secret and the certificate authority from the latest
// key rotation. It affects only members that 'concord init --start' or 'concord join' has set up.
func (s *Settings) openKeys() (err error) {
	dir := s.installedKeysDir()
	if dir == "" {
		return nil
	}
	if s.TLS.keys, err = rotation.OpenFiles(dir); err != nil {
		return err
	}
	return s.checkKeyFiles(s.TLS.keys.Dir(), "ca.pem", "ca.key")
}

// installedKeysDir returns the directory of the member's keys if 'concord init --start' or
// 'concord join' has written them, and otherwise "".
func (s *Settings) installedKeysDir() string {
	if s.TLS.Authority == "" || filepath.Clean(s.Cluster.SecretFile) != filepath.Join(s.TLS.Authority, "secret") {
		return ""
	}
	dir, err := filepath.Abs(s.TLS.Authority)
	if err != nil {
		return ""
	}
	if _, err := os.Stat(setup.Layout{Dir: filepath.Dir(dir)}.StateFile()); err != nil {
		return ""
	}
	return dir
}

// checkKeyFiles returns an error if a file that the setup of the machine has written is gone. The
// advice for a first start would create keys that the cluster does not know.
func (s *Settings) checkKeyFiles(dir string, names ...string) error {
	for _, name := range names {
		path := filepath.Join(dir, name)
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			lost := fmt.Errorf("this member of the cluster %s has lost its key file %s", s.Cluster.Name, path)
			return usererr.Usage(WithPublicCause(lost, "it has lost its key file "+name),
				"Run 'concord cluster invite' on another member, and 'concord join' with the new token on this machine; the data remains. "+
					"Without another member, restore the directory from your archive of the keys.")
		}
	}
	return nil
}

// secretFile returns the current path of the cluster secret, or "".
func (s *Settings) secretFile() string {
	if s.TLS.keys != nil {
		return s.TLS.keys.SecretFile()
	}
	return s.Cluster.SecretFile
}

// authorityDir returns the directory that currently contains the files of the certificate
// authority, or "" if there is none.
func (s *tlsSettings) authorityDir() string {
	if s.keys != nil {
		return s.keys.Dir()
	}
	return s.Authority
}

// attachKeys makes the member report which cluster secret and certificate authority it uses, and
// take part in key rotations.
func (s *Settings) attachKeys(node *concord.Node, p *memberProcess) process.Task {
	cfg := rotation.Config{
		Cluster: s.Cluster.Name, Name: node.Name(), Files: s.TLS.keys, Refusal: s.joinRefusal(),
		SecretFile: s.secretFile(), AuthorityDir: s.TLS.authorityDir(), Logger: p.log,
	}
	if cfg.Refusal != "" {
		cfg.Files = nil
	} else if cfg.Files == nil {
		cfg.Refusal = "its machine was not set up with 'concord init --start' or 'concord join'"
	}
	if s.TLS.Authority != "" {
		cfg.Certificate = func() (*tls.Certificate, error) {
			return p.secure.GetCertificate(&tls.ClientHelloInfo{ServerName: certs.MemberName})
		}
	}
	run := rotation.Attach(member.Of(node).Keys(), cfg)
	return func(ctx context.Context, _ *server.Server) error { return run(ctx) }
}
