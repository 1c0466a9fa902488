package daemon

import (
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/server"
)

type webSettings struct {
	Hosts   []string `set:"allowed-hosts" usage:"host names that HTTP requests without TLS can use for this member; * permits all, *.example.com all subdomains. IP addresses, localhost, the name of this host and the names in its addresses are always permitted. Without this flag, host names are not checked while authentication is enabled"`
	Origins []string `set:"allowed-origins" usage:"origins of web pages that can send requests, for example https://ui.example.com; * permits all"`

	NoConsole bool `set:"no-console" usage:"do not serve the web console at /ui/; the HTTP API remains"`
}

func (s *webSettings) check() error {
	for _, host := range s.Hosts {
		if strings.ContainsAny(host, "/: ") || host == "" {
			return usererr.Usagef("invalid value %q for --allowed-hosts: must be a host name without scheme and port, "+
				"for example kv.example.com or *.example.com", host)
		}
	}
	for _, origin := range s.Origins {
		u, err := url.Parse(origin)
		if origin != "*" && (err != nil || u.Scheme == "" || u.Host == "" || origin != u.Scheme+"://"+u.Host) {
			return usererr.Usagef("invalid value %q for --allowed-origins: must be the origin of a web page, "+
				"for example https://ui.example.com or https://ui.example.com:8443", origin)
		}
	}
	return nil
}

// apply copies the settings to cfg. addrs are the addresses of this member; the HTTP API also
// accepts requests that use their host names.
func (s *webSettings) apply(cfg *server.Config, addrs ...string) {
	cfg.HTTP.Hosts, cfg.HTTP.Origins = s.Hosts, s.Origins
	cfg.HTTP.Console = !s.NoConsole
	cfg.HTTP.Profiles = true // /debug/pprof/ is only for callers with the permission to read telemetry
	for _, addr := range addrs {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			host = addr // without a port
		}
		if _, err := netip.ParseAddr(host); err != nil && host != "" && !slices.Contains(cfg.HTTP.Names, host) {
			cfg.HTTP.Names = append(cfg.HTTP.Names, host)
		}
	}
}

// advertisedAddrs returns the configured addresses at which clients and other members
// connect to this member.
func (s *Settings) advertisedAddrs() []string {
	addrs := slices.Concat([]string{s.ClientAddr, s.Peers.Addr}, s.Advertise, s.Cluster.Advertise)
	if peers, err := flagvalue.ParsePeers(s.Peers.All); err == nil {
		addrs = append(addrs, peers[s.Name])
	}
	return addrs
}
