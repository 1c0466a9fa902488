package daemon

import (
	"cmp"
	"net"
	"os"
	"strconv"
	"strings"
	"unicode"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/textfile"
)

// DefaultPeerAddr is the address that a member uses if --cluster is given without --peer-addr.
const DefaultPeerAddr = ":2380"

// Cluster contains the settings with which members discover each other.
type Cluster struct {
	Name        string   `set:"cluster" usage:"name of the cluster to form or join; members with the same name and secret discover each other"`
	Secret      string   `set:"secret" usage:"cluster secret, the same on all members (see 'concord secret'); with --env prod use --secret-file or CONCORD_SECRET"`
	SecretFile  string   `set:"secret-file" usage:"file with the cluster secret; with several secrets, one per line, the member uses the first and accepts all; changes are loaded automatically"`
	Expect      int      `set:"bootstrap-expect" usage:"number of members that form the cluster; it must be more than half of all members that are started without data (default 3)"`
	Join        []string `set:"join" usage:"peer addresses of members, as HOST or HOST:PORT, for networks without multicast; one address of a running member is sufficient"`
	JoinDNS     []string `set:"join-dns" usage:"DNS names that resolve to the addresses of members (A, AAAA, or SRV records of _concord-peer._tcp.NAME)"`
	JoinFile    string   `set:"join-file" usage:"file with one peer address per line; changes are loaded automatically"`
	Advertise   []string `set:"peer-advertise" usage:"addresses at which other members connect to this member (default: the addresses of this machine)"`
	GossipAddr  string   `set:"gossip-addr" usage:"TCP and UDP address for gossip (default port 7946, or any free port)"`
	NoMulticast bool     `set:"no-multicast" usage:"discover members only with --join, --join-dns and --join-file"`
	JoinOnly    bool     `set:"join-only" usage:"never form a cluster; without data, wait until a member of the existing cluster responds"`

	LeaveOnStop      bool `set:"leave-on-stop" usage:"leave the cluster at a clean stop, and join again at the next start, so that the cluster can shrink to one member; the last voter stays and keeps the data"`
	WaitAfterRemoval bool `set:"wait-after-removal" usage:"do not exit when this member is removed from the cluster; use this flag if the process is restarted automatically, because a restarted member joins again"`

	// If findMember is true, the process selects its data directory automatically. If findPorts is
	// true, it also selects its ports.
	findMember, findPorts bool
	listener              net.Listener // for other members; set by findPorts
	secretExposed         error        // set if other users can read SecretFile
	secretPending         bool         // the setup of the machine will create the secret
	secretInCode          bool         // an embedding program has set Secret, so it is not in the process list
}

// check validates the settings, and sets the defaults that depend on other settings.
func (c *Cluster) check(s *Settings) error {
	if c.Name == "" {
		for flag, isSet := range map[string]bool{
			"--bootstrap-expect": c.Expect != 0, "--join": len(c.Join) > 0, "--join-dns": len(c.JoinDNS) > 0, "--join-file": c.JoinFile != "",
			"--gossip-addr": c.GossipAddr != "", "--peer-advertise": len(c.Advertise) > 0, "--no-multicast": c.NoMulticast,
			"--wait-after-removal": c.WaitAfterRemoval, "--leave-on-stop": c.LeaveOnStop,
		} {
			if isSet {
				return usererr.Usagef("%s requires --cluster", flag)
			}
		}
	}
	if c.JoinOnly && c.Name == "" && len(s.Peers.All) < 2 {
		return usererr.Usagef("--join-only requires --cluster, or --peers with another member")
	}
	if c.JoinOnly && c.Expect != 0 {
		return usererr.Usagef("--join-only and --bootstrap-expect cannot be combined: such a member never forms a cluster")
	}
	if c.Name != "" && len(s.Peers.All) > 0 {
		return usererr.Usagef("--cluster and --peers cannot be combined: members are either discovered or listed")
	}
	if dir := s.installedKeysDir(); dir != "" {
		if err := s.checkKeyFiles(dir, "secret"); err != nil {
			return err
		}
	}
	if err := c.ReadSecret(s.Env); err != nil {
		return err
	}
	if c.Name == "" {
		return nil
	}
	if c.Secret == "" && !c.secretPending {
		return usererr.Usagef("--cluster %s requires a cluster secret: create a file with 'concord secret FILE', copy it to all members, "+
			"and specify it with --secret-file", c.Name)
	}
	if err := CheckClusterName(c.Name); err != nil {
		return err
	}
	for flag, addr := range map[string]string{"--peer-addr": s.Peers.Addr, "--gossip-addr": c.GossipAddr} {
		_, port, err := net.SplitHostPort(addr)
		if _, perr := strconv.ParseUint(port, 10, 16); addr != "" && (err != nil || perr != nil) {
			return usererr.Usagef("invalid value %q for %s: must be HOST:PORT, for example :2380 or 10.0.0.1:2380", addr, flag)
		}
	}
	c.findMember = s.Name == "" && s.DataDir == ""
	hasDefaultPorts := s.Env == "dev" && s.ClientAddr == "" && s.Peers.Addr == ""
	mayChoosePorts := c.findMember || s.embedded
	c.findPorts = hasDefaultPorts && mayChoosePorts
	s.Peers.Addr = cmp.Or(s.Peers.Addr, DefaultPeerAddr)
	return nil
}

// CheckClusterName validates the value of --cluster.
func CheckClusterName(name string) error {
	if name == "" || name == "." || name == ".." || strings.ContainsAny(name, "/\\=,\x00") || strings.ContainsFunc(name, unicode.IsSpace) {
		return usererr.Usagef("invalid value %q for --cluster: use letters, digits and dashes", name)
	}
	return nil
}

// ReadSecret loads the cluster secret from c.SecretFile into c.Secret, if a file is configured. env
// is the value of --env; "prod" enables stricter security checks.
func (c *Cluster) ReadSecret(env string) error {
	isHidden := c.secretInCode || os.Getenv(envvar.Secret) == c.Secret
	switch {
	case c.SecretFile != "" && c.Secret != "":
		return usererr.Usagef("--secret (or CONCORD_SECRET) and --secret-file cannot be combined")
	case c.Secret != "" && env == "prod" && !isHidden:
		return usererr.Usagef("--secret cannot be used with --env prod, because other users can see it in the process list: " +
			"use --secret-file or CONCORD_SECRET")
	case c.SecretFile == "":
		return nil
	}
	data, err := os.ReadFile(c.SecretFile)
	if err != nil {
		return usererr.Usagef("--secret-file: %w; copy the file of another member; only for a new cluster, create it with 'concord secret %s'",
			err, c.SecretFile)
	}
	c.secretExposed = certs.CheckSecretFile(c.SecretFile)
	if c.secretExposed != nil && env == "prod" {
		return usererr.Usagef("--secret-file: %w", c.secretExposed)
	}
	c.Secret = strings.Join(textfile.Lines(data), "\n")
	if c.Secret == "" {
		return usererr.Usagef("--secret-file: %s contains no secret; use the file of another member, "+
			"or create a new secret with 'concord secret FILE'", c.SecretFile)
	}
	return nil
}

// ClusterOptions returns the options with which a process finds its cluster.
func (s *Settings) ClusterOptions() []concord.Option {
	c := &s.Cluster
	var opts []concord.Option
	switch {
	case c.SecretFile != "":
		opts = append(opts, concord.SecretFile(s.secretFile()))
	case c.Secret != "":
		opts = append(opts, concord.Secret(c.Secret))
	}
	if c.Name == "" {
		if c.JoinOnly { // with a list of peers
			opts = append(opts, concord.Cluster("", concord.JoinOnly()))
		}
		return opts
	}
	clusterOpts := []concord.ClusterOption{
		concord.Size(c.Expect), concord.Join(c.Join...), concord.JoinDNS(c.JoinDNS...), concord.JoinFile(c.JoinFile),
		concord.Listen(s.Peers.Addr, c.Advertise...), concord.Gossip(c.GossipAddr),
	}
	if c.NoMulticast {
		clusterOpts = append(clusterOpts, concord.NoMulticast())
	}
	if c.JoinOnly {
		clusterOpts = append(clusterOpts, concord.JoinOnly())
	}
	if c.LeaveOnStop {
		opts = append(opts, concord.LeaveOnClose())
	}
	if c.listener != nil {
		opts = append(opts, concord.PeerListener(c.listener))
		c.listener = nil // the member closes it
	}
	return append(opts, concord.Cluster(c.Name, clusterOpts...))
}
