package flagvalue

import (
	"net"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/input/usererr"
)

// DefaultEndpoint is the default client address, for members and for clients.
const DefaultEndpoint = "127.0.0.1:2379"

// ParsePeers returns the peer addresses in the value of --peers, by member name.
func ParsePeers(list []string) (map[string]string, error) {
	peers := map[string]string{}
	for _, item := range list {
		name, addr, ok := strings.Cut(strings.TrimSpace(item), "=")
		host, port, err := net.SplitHostPort(addr)
		if number, perr := strconv.ParseUint(port, 10, 16); !ok || name == "" || err != nil || perr != nil || host == "" || number == 0 {
			return nil, usererr.Usagef("invalid item %q in --peers: must be NAME=HOST:PORT, for example n1=127.0.0.1:2380", item)
		}
		if peers[name] != "" {
			return nil, usererr.Usagef("--peers contains %s twice", name)
		}
		peers[name] = addr
	}
	return peers, nil
}

// CheckMemberName rejects an invalid value of --name.
func CheckMemberName(name string) error {
	if name == "" || strings.ContainsAny(name, "/\\=,\x00") || name == "." || name == ".." {
		return usererr.Usagef("invalid value %q for --name: use letters, digits and dashes", name)
	}
	return nil
}
