package stored

import (
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// TestProfile reads the profile as it was written.
func TestProfile(t *testing.T) {
	forReleases(t, firstProfiles, func(t *testing.T, _ release, dir string) {
		machine := filepath.Join(dir, "machine")
		p, err := profile.Load(machine)
		must(t, err)
		equal(t, "endpoints", p.Endpoints, []string{sampleClientAddr})
		equal(t, "authorities", p.Authorities, readFile(t, machine, "keys", "ca.pem"))
	})
}

func TestMachine(t *testing.T) {
	forReleases(t, firstProfiles, func(t *testing.T, _ release, dir string) {
		checkMachine(t, dir, "machine", "keys")
	})
}

func TestMachineAfterRotation(t *testing.T) {
	forReleases(t, firstRotation, func(t *testing.T, _ release, dir string) {
		checkMachine(t, dir, "rotated", "rotated-keys")
	})
}

// checkMachine starts the member of a directory of 'concord init --start', and connects with its
// profile. keys is the subdirectory with the certificate authority that the member uses.
func checkMachine(t *testing.T, dir, name, keys string) {
	machine := filepath.Join(dir, name)
	oldAuthority, newAuthority := renewAuthority(t, filepath.Join(machine, keys))
	replaceInSettings(t, machine, strings.NewReplacer(
		sampleClientAddr, loopback.For(t),
		samplePeerAddr, loopback.For(t),
		oldAuthority, newAuthority,
		inJSON(oldAuthority), inJSON(newAuthority),
	))

	start := command(dir, "init", name, "--start")
	start.Env = append(start.Env,
		"CONCORD_NO_MULTICAST=true", "CONCORD_GOSSIP_ADDR=127.0.0.1:0", "CONCORD_DNS_ADDR=off")
	member, err := cluster.Start(start, "")
	must(t, err)
	defer member.Kill()
	_, err = member.WaitFor(regexp.MustCompile(`(serves clients)`))
	must(t, err)

	withProfile := func(args ...string) string {
		return run(t, dir, append(args, "--profile", machine, "--timeout", "1m")...)
	}
	equal(t, "greeting", strings.TrimSpace(withProfile("get", "greeting")), "hello")
	withProfile("put", "greeting", "again")
	withProfile("cluster", "invite") // needs the root token and the keys of the machine
	must(t, member.Terminate())
}

// renewAuthority returns the certificate of the authority in dir, and a copy with the same key and
// extensions that is valid today. Both are in the PEM format.
func renewAuthority(t *testing.T, dir string) (old, renewed string) {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "ca.pem"), filepath.Join(dir, "ca.key"))
	must(t, err)
	template := *pair.Leaf
	template.NotBefore = time.Now().AddDate(-1, 0, 0)
	template.NotAfter = time.Now().AddDate(9, 0, 0)
	template.ExtraExtensions = template.Extensions
	key := pair.PrivateKey.(crypto.Signer)
	der, err := x509.CreateCertificate(rand.Reader, &template, &template, key.Public(), key)
	must(t, err)
	return encodeCertificate(pair.Leaf.Raw), encodeCertificate(der)
}

func encodeCertificate(der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

func inJSON(text string) string { return strings.ReplaceAll(text, "\n", `\n`) }

// replaceInSettings edits all files of a machine except its data directory.
func replaceInSettings(t *testing.T, machine string, r *strings.Replacer) {
	t.Helper()
	err := filepath.WalkDir(machine, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case path == filepath.Join(machine, "data"):
			return fs.SkipDir
		case entry.IsDir():
			return nil
		}
		return os.WriteFile(path, []byte(r.Replace(readFile(t, path))), 0o600)
	})
	must(t, err)
}
