package coordination

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/api/dnsapi"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/usererr"
)

// resolver is a DNS resolver that can forward the queries for some domains to a member.
type resolver struct {
	name string
	// These texts tell the user where to put the resolver's configuration, and how to reload it.
	place, reload string
	config        func(servers []netip.AddrPort, domains []string) string
}

// needsAddresses is for resolvers that do not follow a CNAME record into another domain.
const needsAddresses = "\n# Register instances by IP address: this resolver finds no address for one with a host name."

var resolvers = []resolver{
	{
		"systemd-resolved", "Write these lines to /etc/systemd/resolved.conf.d/concord.conf (systemd 246 or later).",
		"systemctl restart systemd-resolved", resolvedConfig,
	},
	{"dnsmasq", "Write these lines to /etc/dnsmasq.d/concord.conf." + needsAddresses, "systemctl restart dnsmasq", dnsmasqConfig},
	{"coredns", "Add these lines to the Corefile." + needsAddresses, "kill -USR1 $(pidof coredns)", coreDNSConfig},
	{"unbound", "Write these lines to /etc/unbound/unbound.conf.d/concord.conf.", "systemctl restart unbound", unboundConfig},
}

func resolvedConfig(servers []netip.AddrPort, domains []string) string {
	return fmt.Sprintf("[Resolve]\n"+
		"# Concord resolves no other domains. Set the DNS servers for other domains on a network\n"+
		"# interface, as DHCP does, and not with DNS= or in /etc/resolv.conf.\nDNS=%s\nDomains=~%s\n"+
		"# The responses of Concord are not signed.\nDNSSEC=false\n", joinAddrs(servers), strings.Join(domains, " ~"))
}

func dnsmasqConfig(servers []netip.AddrPort, domains []string) (text string) {
	list := "/" + strings.Join(domains, "/") + "/"
	for _, server := range servers {
		text += fmt.Sprintf("server=%s%s#%d\n", list, server.Addr(), server.Port())
	}
	if len(servers) > 1 {
		text += "# Without this option, dnsmasq can keep using a member that has failed or has no leader.\n" +
			"# The option also applies to the servers for other domains.\nall-servers\n"
	}
	return text + "# The option stop-dns-rebind must not remove the private addresses of instances.\nrebind-domain-ok=" + list + "\n"
}

func coreDNSConfig(servers []netip.AddrPort, domains []string) string {
	if len(servers) == 1 {
		return fmt.Sprintf("%s {\n    errors\n    forward . %s\n}\n", strings.Join(domains, " "), joinAddrs(servers))
	}
	reversed := slices.Clone(servers)
	slices.Reverse(reversed)
	return fmt.Sprintf(coreDNSCluster, strings.Join(domains, " "), dnsapi.CurrentOnlyOption, joinAddrs(servers), joinAddrs(reversed))
}

const coreDNSCluster = `# These lines need CoreDNS 1.11.4 or later. With an older version, keep only the last "forward".
%[1]s {
    errors
    # With this option, a member without a leader responds over UDP with SERVFAIL.
    rewrite edns0 local set %[2]d 0x01 revert
    forward . %[3]s {
        policy sequential
        prefer_udp
        next SERVFAIL
    }
    forward . %[4]s {
        policy sequential
        prefer_udp
        next SERVFAIL
    }
    # Over TCP, such a member returns the last known addresses.
    forward . %[3]s {
        force_tcp
    }
}
`

func unboundConfig(servers []netip.AddrPort, domains []string) string {
	text := "server:\n"
	if slices.ContainsFunc(servers, func(s netip.AddrPort) bool { return s.Addr().IsLoopback() }) {
		text += "    do-not-query-localhost: no\n"
	}
	text += "    # The responses of Concord are not signed, and contain private addresses.\n"
	for _, domain := range domains {
		text += fmt.Sprintf("    domain-insecure: %[1]s\n    private-domain: %[1]s\n", domain)
	}
	text += "    # Unbound would itself respond for a domain below a reserved name, such as home.arpa.\n"
	for _, domain := range domains {
		text += fmt.Sprintf("    local-zone: %s transparent\n", domain)
	}
	for _, domain := range domains {
		text += fmt.Sprintf("forward-zone:\n    name: %s\n", domain)
		for _, server := range servers {
			text += fmt.Sprintf("    forward-addr: %s@%d\n", server.Addr(), server.Port())
		}
	}
	return text
}

func joinAddrs(addrs []netip.AddrPort) string {
	texts := make([]string, len(addrs))
	for i, addr := range addrs {
		texts[i] = addr.String()
	}
	return strings.Join(texts, " ")
}

// NewDNSCommand returns the command 'concord dns'.
func NewDNSCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("dns", "Configure a host to resolve the names of services",
		"Each member responds to DNS queries for names such as web.service.concord, by default on\n"+
			"port 8600. Most programs send queries only to the resolver of their host. That resolver\n"+
			"must forward the domain of Concord to a member.",
		newDNSSetupCommand(std))
}

func newDNSSetupCommand(std cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use: "setup [systemd-resolved|dnsmasq|coredns|unbound]", Short: "Print the configuration for the DNS resolver of a host",
		Long: "Print the configuration with which a DNS resolver forwards the domain of Concord to a member.\n" +
			"Comments in the output name the file for the configuration and the command that applies it.\n" +
			"Without an argument, the output contains the configuration of all these resolvers.\n" +
			"With the addresses of several members, the resolver uses another member if one member fails.\n\n" +
			"The command changes no file and does not contact a member.",
		Example: "  concord dns setup dnsmasq | sudo tee /etc/dnsmasq.d/concord.conf\n" +
			"  concord dns setup coredns --dns-addr 10.0.0.1:8600,10.0.0.2:8600 --dns-domain concord,consul",
		Args: cobra.MaximumNArgs(1),
	}
	for _, r := range resolvers {
		cmd.ValidArgs = append(cmd.ValidArgs, r.name)
	}
	addrs := cmd.Flags().StringSlice("dns-addr", []string{"127.0.0.1:8600"}, "`IP:PORT` of the DNS server of a member; can be repeated")
	domains := cmd.Flags().StringSlice("dns-domain", []string{"concord"}, "`DOMAIN` to forward to the member; can be repeated")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 1 && !slices.Contains(cmd.ValidArgs, args[0]) {
			return usererr.Usagef("unknown resolver %q: specify one of %s", args[0], strings.Join(cmd.ValidArgs, ", "))
		}
		servers, addrErr := forwardAddrs(*addrs)
		names, domainErr := forwardDomains(*domains)
		if err := errors.Join(addrErr, domainErr); err != nil {
			return usererr.Usage(err, "")
		}
		var sections []string
		for _, r := range resolvers {
			if len(args) == 0 || args[0] == r.name {
				sections = append(sections, fmt.Sprintf("# Configuration of %s for Concord.\n# %s\n# Then run: %s\n%s",
					r.name, r.place, r.reload, r.config(servers, names)))
			}
		}
		_, err := fmt.Fprint(std.Out, strings.Join(sections, "\n"))
		return err
	}
	return cmd
}

// forwardAddrs parses the addresses to which a resolver sends queries. For a member that listens on
// all addresses, the result contains the loopback address.
func forwardAddrs(texts []string) (servers []netip.AddrPort, _ error) {
	if len(texts) == 0 {
		return nil, errors.New("--dns-addr is empty: specify an address such as 127.0.0.1:8600")
	}
	for _, text := range texts {
		full := text
		if strings.HasPrefix(text, ":") {
			full = "0.0.0.0" + text
		}
		server, err := netip.ParseAddrPort(full)
		if err != nil || server.Port() == 0 {
			return nil, fmt.Errorf("--dns-addr %q is not an IP address with a port from 1 to 65535, such as 127.0.0.1:8600", text)
		}
		if server.Addr().IsUnspecified() {
			server = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), server.Port())
		}
		servers = append(servers, server)
	}
	return servers, nil
}

// forwardDomains returns the domains in lower case, without final dots and without duplicates.
func forwardDomains(domains []string) (names []string, _ error) {
	if len(domains) == 0 {
		return nil, errors.New("--dns-domain is empty: specify a domain such as concord")
	}
	for _, domain := range domains {
		if name := strings.ToLower(strings.TrimSuffix(domain, ".")); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names, dnsapi.Config{Domains: domains}.Check()
}
