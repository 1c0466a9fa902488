package etcd

import (
	"crypto/tls"
	"log/slog"
	"slices"

	"github.com/concord-kv/concord/internal/input/usererr"
)

// tlsVersions maps etcd's names of TLS versions to their numbers.
var tlsVersions = map[string]uint16{"TLS1.2": tls.VersionTLS12, "TLS1.3": tls.VersionTLS13}

// cipherSuites returns the IDs of TLS 1.2 cipher suites. It logs and ignores suites that Go
// considers insecure.
func cipherSuites(names []string, log *slog.Logger) ([]uint16, error) {
	var ids []uint16
	for _, name := range names {
		// Old names of two suites do not end with _SHA256.
		is := func(s *tls.CipherSuite) bool { return s.Name == name || s.Name == name+"_SHA256" }
		if i := slices.IndexFunc(tls.CipherSuites(), is); i >= 0 {
			ids = append(ids, tls.CipherSuites()[i].ID)
		} else if slices.ContainsFunc(tls.InsecureCipherSuites(), is) {
			log.Warn("ignoring an insecure cipher suite in the TLS settings", "suite", name)
		} else {
			return nil, usererr.Usagef("unexpected TLS cipher suite %q", name)
		}
	}
	if len(names) > 0 && len(ids) == 0 {
		return nil, usererr.Usagef("--cipher-suites contains only insecure suites: add a secure suite, or omit the flag")
	}
	return ids, nil
}
