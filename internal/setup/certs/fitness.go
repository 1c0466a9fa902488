package certs

import (
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// Fitness checks whether clients can accept the certificates of a member, apart from their expiry.
// Only one goroutine may use it.
type Fitness struct {
	certified map[string]bool // the advertised hosts that a certificate has contained
}

// Findings examines the leaf certificates that the member self presents to its clients.
func (f *Fitness) Findings(self kv.Member, leaves []*x509.Certificate, now time.Time) (found []kv.Finding) {
	if len(leaves) == 0 {
		return nil
	}
	add := func(kind, fault, next string) {
		found = append(found, kv.NewFinding(kind, self.Name, "the certificate of "+self.Name+" for clients "+fault, next))
	}
	const replace = "replace it; the member needs no restart"
	for _, c := range leaves {
		if now.Before(c.NotBefore) {
			add(kinds.Certificate, "is not valid before "+c.NotBefore.UTC().Format(time.RFC3339), "unless a clock is wrong, "+replace)
		}
		if !permitsServers(c) {
			add(kinds.Certificate, "lacks the extended key usage serverAuth", replace)
		}
	}
	hosts := secureHosts(self.ClientAddrs)
	missing := f.missingHosts(hosts, leaves)
	list := strings.Join(missing, ", ")
	next := fmt.Sprintf("replace it by one that contains %s, or set client-advertise to one of its names", list)
	switch {
	case len(missing) == 0:
	case slices.ContainsFunc(missing, func(host string) bool { return f.certified[host] }):
		add(kinds.Certificate, "no longer contains its address "+list, next)
	case len(missing) == len(hosts): // all clients may expect another name, so this is no warning
		add(kinds.UncertifiedAddress, "does not contain its address "+list, "if clients use this address, "+next)
	}
	return found
}

// missingHosts returns the hosts that no certificate contains, and remembers the others.
func (f *Fitness) missingHosts(hosts []string, leaves []*x509.Certificate) (missing []string) {
	before := f.certified
	f.certified = map[string]bool{}
	for _, host := range hosts {
		isContained := slices.ContainsFunc(leaves, func(c *x509.Certificate) bool { return c.VerifyHostname(host) == nil })
		f.certified[host] = isContained || before[host]
		if !isContained {
			missing = append(missing, host)
		}
	}
	return missing
}

func permitsServers(c *x509.Certificate) bool {
	usages := c.ExtKeyUsage
	return len(usages) == 0 || slices.Contains(usages, x509.ExtKeyUsageServerAuth) || slices.Contains(usages, x509.ExtKeyUsageAny)
}

// secureHosts returns the hosts of the addresses at which clients use TLS over TCP.
func secureHosts(addrs []string) (hosts []string) {
	for _, addr := range addrs {
		addr = strings.TrimPrefix(addr, "https://")
		host, _, err := net.SplitHostPort(addr)
		if err == nil && host != "unix" && !strings.Contains(addr, "/") {
			hosts = append(hosts, host)
		}
	}
	return hosts
}
