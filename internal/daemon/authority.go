package daemon

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/server"
)

// SharedSettings lists the settings that a joining machine receives from the cluster.
var SharedSettings = []string{"heartbeat-interval", "election-timeout"}

// joinKeys returns what a new machine needs to join the cluster: the current cluster secrets, the
// certificate authority and the shared settings.
func (s *Settings) joinKeys() (server.JoinKeys, error) {
	keys := server.JoinKeys{Cluster: s.Cluster.Name, Secrets: s.Cluster.Secret, Settings: map[string]string{
		SharedSettings[0]: s.Timing.Heartbeat.String(), SharedSettings[1]: s.Timing.ElectionTimeout.String(),
	}}
	keys.Refusal = s.joinRefusal()
	if s.TLS.Authority == "" {
		return keys, nil
	}
	authority, err := certs.ReadKeys(s.TLS.authorityDir())
	keys.Authorities, keys.AuthorityKey = authority.Authorities, authority.Key
	if err == nil && s.Cluster.SecretFile != "" {
		file := Cluster{SecretFile: s.secretFile()}
		err = file.ReadSecret(s.Env)
		keys.Secrets = file.Secret
	}
	// Refuse joins during an emergency rotation of the cluster's cryptographic keys. Check this
	// last, because a rotation may have started while the code above was reading them.
	if s.TLS.keys != nil && s.TLS.keys.Closed() {
		keys.Refusal = "it replaces its keys; first complete 'concord cluster rotate-keys'"
	}
	return keys, err
}

// joinRefusal returns why this member's settings do not allow it to give the cluster keys to a
// joining machine. It returns "" if they allow it.
func (s *Settings) joinRefusal() string {
	switch {
	case s.TLS.Cert != "":
		return "it uses tls-cert, and cannot create certificates for other machines"
	case s.TLS.Authority == "":
		return "it does not have the setting tls-authority"
	case s.TLS.ClientCA != "" || s.TLS.PeerCert != "":
		return "it uses tls-client-ca or peer-tls-cert, and cannot create such certificates for other machines"
	case s.Cluster.Name == "" || !s.prod():
		return "it does not have the settings cluster and env: prod"
	}
	return ""
}

// HostName returns this machine's host name up to the first dot. A member that is started with
// --cluster uses it as its default name.
func HostName() (string, error) {
	host, err := os.Hostname()
	host, _, _ = strings.Cut(host, ".")
	if err != nil || host == "" {
		return "", usererr.Usagef("unknown host name: specify the name of the member with --name")
	}
	return host, nil
}

// maxMachineAddrs is the maximum number of network interface addresses that the member puts into
// its certificate.
const maxMachineAddrs = 64

// certificateHosts returns a function that lists the current names and addresses of the member. It
// includes the addresses that the member has advertised at its start.
func (s *Settings) certificateHosts() func() []string {
	fixed := append([]string{"localhost", "127.0.0.1", "::1"}, s.TLS.Hosts...)
	advertised, _ := discovery.Advertise(s.ClientAddr) // the start of the member reports the error
	for _, addr := range append(advertised, s.Advertise...) {
		host, _, _ := net.SplitHostPort(addr)
		host, _, _ = strings.Cut(host, "%") // without the zone of an IPv6 address
		fixed = append(fixed, host)
	}
	return func() []string {
		hosts := slices.Clone(fixed)
		if host, err := os.Hostname(); err == nil {
			short, _, _ := strings.Cut(host, ".")
			hosts = append(hosts, host, short)
		}
		own := slices.DeleteFunc(machineAddrs(), func(ip netip.Addr) bool { return !ip.IsGlobalUnicast() })
		for _, ip := range own[:min(len(own), maxMachineAddrs)] {
			hosts = append(hosts, ip.String())
		}
		return slices.DeleteFunc(hosts, func(host string) bool { return certs.CheckHost(host) != nil })
	}
}

func machineAddrs() (all []netip.Addr) {
	addrs, _ := net.InterfaceAddrs() // without them, only names are used
	for _, addr := range addrs {
		if prefix, err := netip.ParsePrefix(addr.String()); err == nil {
			all = append(all, prefix.Addr())
		}
	}
	return all
}

// JoinedPeerAddrs returns the peer addresses that a member with the setting "join-only" advertises.
// They are not saved, because they can change.
func (s *Settings) JoinedPeerAddrs(seeds []string) (addrs []string) {
	switch { // the start of the member reports errors
	case len(s.Cluster.Advertise) > 0:
		addrs = s.Cluster.Advertise
	case strings.HasSuffix(s.Peers.Addr, ":0"): // the port is not known yet
	case len(seeds) > 0:
		// Use the local address that leads to seeds[0], the member that 'concord join' contacted.
		addrs, _ = discovery.AdvertiseTo(s.Peers.Addr, seeds[0])
	case s.TLS.Authority != "":
		// The member of 'concord init' cannot know from which network the machines that it invites
		// will join, so it advertises its addresses in all networks.
		addrs, _ = discovery.AdvertiseAll(s.Peers.Addr)
	default:
		addrs, _ = discovery.Advertise(s.Peers.Addr)
	}
	return addrs
}

// reachesNetwork reports whether addrs contains more than the addresses of a machine without a
// network. Check this before advertising addrs. A member that starts before the network is up would
// otherwise be stuck with them.
func reachesNetwork(addrs []string) bool {
	return slices.ContainsFunc(addrs, func(addr string) bool {
		host, _, _ := net.SplitHostPort(addr)
		if ip, err := netip.ParseAddr(host); err == nil {
			return !discovery.IsFallback(ip)
		}
		return !IsLoopback(host)
	})
}

// lookupTimeout limits the time for which the start of a member waits for DNS.
const lookupTimeout = 2 * time.Second

// defaultAdvertise returns the addresses to advertise to clients if --client-advertise is not set.
// With --tls-cert, it prefers addresses that the certificate covers, because clients reject all
// others.
func (s *Settings) defaultAdvertise(ctx context.Context, listen net.Addr, secure *tls.Config, log *slog.Logger) []string {
	addrs, err := discovery.Advertise(listen.String())
	if s.Cluster.JoinOnly && len(s.Cluster.Join) > 0 {
		addrs, err = discovery.AdvertiseTo(listen.String(), s.Cluster.Join[0])
	}
	if err != nil || len(addrs) == 0 {
		return []string{listen.String()}
	}
	if s.TLS.Cert == "" {
		if !reachesNetwork(addrs) {
			return []string{listen.String()}
		}
		return addrs
	}
	cert, err := secure.GetCertificate(new(tls.ClientHelloInfo))
	if err != nil || cert.Leaf == nil {
		return addrs
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	host, _ := os.Hostname() // without it, only DNS is used
	own := ownMachine{host: host, addrs: machineAddrs(), lookup: func(name string) []netip.Addr {
		found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", name) // an unknown name is not that of this machine
		return found
	}}
	if tcp, ok := listen.(*net.TCPAddr); ok && !tcp.IP.IsUnspecified() {
		own.addrs, own.host = []netip.Addr{tcp.AddrPort().Addr().Unmap()}, ""
	} else {
		own.addrs = slices.DeleteFunc(own.addrs, netip.Addr.IsLoopback)
	}
	if certified := own.certified(addrs, cert.Leaf); len(certified) > 0 {
		return certified
	}
	log.Warn("the certificate contains no name or address of this member, so clients that read the member list cannot verify it; "+
		"set client-advertise to a name of the certificate", "addresses", addrs, "names", cert.Leaf.DNSNames)
	return addrs
}

// ownMachine contains the host name and the IP addresses at which clients can reach a listener of
// this machine.
type ownMachine struct {
	host   string // empty if the listener has only some addresses of the machine
	addrs  []netip.Addr
	lookup func(name string) []netip.Addr
}

// certified returns the addresses in addrs for which cert is valid. If there are none, it returns a
// name in cert that belongs to this machine.
func (m *ownMachine) certified(addrs []string, cert *x509.Certificate) (out []string) {
	var port string
	for _, addr := range addrs {
		var host string
		host, port, _ = net.SplitHostPort(addr)
		if cert.VerifyHostname(host) == nil {
			out = append(out, addr)
		}
	}
	if len(out) > 0 || port == "" {
		return out
	}
	// Find this machine's name in the certificate. A certificate that all members share also lists
	// the other machines.
	short, _, _ := strings.Cut(m.host, ".")
	isHost := func(name string) bool {
		label, _, _ := strings.Cut(name, ".")
		return strings.EqualFold(label, short) && !strings.EqualFold(label, "localhost")
	}
	var likely, others []string
	for _, name := range cert.DNSNames {
		name = strings.Replace(name, "*", short, 1)
		if isHost(name) {
			likely = append(likely, name)
		} else if !strings.HasPrefix(name, ".") {
			others = append(others, name)
		}
	}
	for _, name := range append(likely, others...) {
		// Skip a DNS name that also resolves to another machine, because it names a group of
		// machines.
		foreign := func(ip netip.Addr) bool {
			// An address belongs to another machine if it is not in m.addrs. A loopback address is
			// accepted for a loopback-only listener, and for this machine's host name, which Debian
			// resolves to 127.0.1.1.
			return !slices.Contains(m.addrs, ip.Unmap()) && !(ip.IsLoopback() && (isHost(name) || m.isLocal()))
		}
		if found := m.lookup(name); len(found) > 0 && !slices.ContainsFunc(found, foreign) {
			return []string{net.JoinHostPort(name, port)}
		}
	}
	return nil
}

// isLocal reports whether only this machine can reach the listener.
func (m *ownMachine) isLocal() bool { return len(m.addrs) == 1 && m.addrs[0].IsLoopback() }
