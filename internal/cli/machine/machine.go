// Package machine contains the commands that make a machine a member: init, join and cluster
// invite.
package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/daemon/backupsource"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup"
)

const (
	defaultClientAddr = "0.0.0.0:2379"
	zoneUsage         = "failure domain of this member, such as a data center; the autopilot spreads the voters over the zones"
)

// machine is the local computer, which 'concord init --start' or 'concord join' sets up as a
// cluster member.
type machine struct {
	setup.Layout
	std cmdutil.Streams
	// flags contains the command-line flags. Those named in machineFlags override the member's
	// settings.
	flags  *pflag.FlagSet
	source *backupsource.Options // the flags for --restore
	// settings contains the member's settings from the flags, the environment and the settings
	// file. They are loaded again only after the settings file was edited.
	settings daemon.Settings
	// unchanged is true if 'concord join' had nothing to do: the member was already running and
	// ready, and was not restarted.
	unchanged bool
}

// machineFlags maps flags to the settings in which they are saved.
var machineFlags = map[string]string{
	"name": "name", "host": "tls-hosts", "cluster": "cluster",
	"client-addr": "client-addr", "peer-addr": "peer-addr", "data-dir": "data-dir", "zone": "zone", "never-vote": "never-vote",
}

// newMachine prepares the setup of a member on this computer. The member's files go into dir or, if
// dir is empty, into the directories of the systemd service. withDir is an example command line for
// error messages.
func newMachine(std cmdutil.Streams, flags *pflag.FlagSet, dir, withDir string) (m *machine, err error) {
	m = &machine{std: std, flags: flags}
	if dir != "" {
		m.Layout, err = setup.InDirectory(dir)
		return m, err
	}
	if m.Layout, err = setup.OfService(); err != nil {
		return nil, usererr.Usage(err, "With the package and systemd, run the command with sudo. "+
			"To run the member in the foreground, specify a directory for its files: "+withDir)
	}
	return m, nil
}

// readSettings loads m.settings from the flags, the environment variables and the settings file.
// The flags take precedence. A missing settings file is an error only if needsFile is true.
func (m *machine) readSettings(needsFile bool) (err error) {
	s, flags := daemon.DefaultSettings(), pflag.NewFlagSet("", pflag.ContinueOnError)
	s.AddFlags(flags)
	for flag, name := range machineFlags {
		if m.flags.Changed(flag) {
			err = errors.Join(err, flags.Set(name, m.flagText(flag)))
		}
	}
	path := m.SettingsFile()
	if _, err := os.Stat(path); err != nil && !needsFile {
		path = ""
	}
	if err = errors.Join(err, s.Load(flags, path)); err == nil && m.flags.Changed("data-dir") {
		s.DataDir, err = filepath.Abs(s.DataDir)
	}
	s.Peers.Addr = cmp.Or(s.Peers.Addr, daemon.DefaultPeerAddr)
	m.settings = s
	return err
}

func (m *machine) flagText(name string) string {
	value := m.flags.Lookup(name).Value
	if list, ok := value.(pflag.SliceValue); ok {
		return strings.Join(list.GetSlice(), ",")
	}
	return value.String()
}

// plan contains the checked settings of a new member.
type plan struct {
	daemon.Settings
	// listeners keep the new member's ports reserved. If a second 'concord join' runs at the same
	// time, it finds the ports taken and fails before it has spent its join token.
	listeners []net.Listener
}

func (p *plan) close() {
	for _, l := range p.listeners {
		_ = l.Close() // it has accepted no connection
	}
}

// plan validates the settings of a new member and reserves its ports. It makes only the checks that
// need no other machine, and changes no files. The caller must close the result.
func (m *machine) plan(ctx context.Context) (p *plan, err error) {
	p = &plan{Settings: m.settings}
	if err := m.completeSettings(&p.Settings); err != nil {
		return nil, err
	}
	if err := cmp.Or(m.CheckNoData(p.DataDir), m.CheckWritable(p.DataDir)); err != nil {
		return nil, err
	}
	if m.Service {
		if err := setup.CheckService(ctx); err != nil {
			return nil, err
		}
	}
	for _, port := range [][2]string{{"--client-addr", p.ClientAddr}, {"--peer-addr", p.Peers.Addr}} {
		l, err := listen(port[0], port[1])
		if err != nil {
			p.close()
			return nil, err
		}
		p.listeners = append(p.listeners, l)
	}
	return p, nil
}

// completeSettings sets the defaults of a new member in s, and checks the settings that the member
// will have.
func (m *machine) completeSettings(s *daemon.Settings) (err error) {
	for _, path := range []string{s.Cluster.SecretFile, s.Auth.RootTokenFile, s.TLS.Cert, s.TLS.ClientCA, s.TLS.Authority} {
		if _, err := os.Stat(m.Resolve(path)); path != "" && err == nil && !daemon.IsInside(m.Resolve(path), m.KeysDir()) {
			return setup.Occupied(fmt.Sprintf("the settings of this machine use the keys in %s", path))
		}
	}
	if s.Cluster.Secret != "" || s.TLS.PeerCert != "" || len(s.Peers.All) > 0 {
		return usererr.Usage(errors.New("secret, peers or peer-tls-cert is set; nothing was changed"),
			"Remove these settings from "+m.SettingsFile()+" and from the environment, or start the member with 'concord serve'.")
	}
	if s.Name == "" {
		if s.Name, err = daemon.HostName(); err != nil {
			return err
		}
	}
	s.ClientAddr = cmp.Or(s.ClientAddr, defaultClientAddr)
	if s.DataDir == "" && !m.Service {
		s.DataDir = "data"
	}
	for _, addr := range []string{s.ClientAddr, s.Peers.Addr} {
		if strings.HasSuffix(addr, ":0") {
			return usererr.Usagef("invalid address %s: other machines must know the port, so it cannot be 0", addr)
		}
	}
	s.Cluster.Name = cmp.Or(s.Cluster.Name, "concord")
	return s.CheckBeforeSetup(m.KeysDir())
}

// pending collects the data that the setup still has to write to the member's files. Pass the
// cluster's response to the join request, or nil for the first member.
func (m *machine) pending(p *plan, keys setup.Keys, token string, joined *setup.Joined) *setup.Pending {
	changes := setup.Settings{}.Set("env", "prod").Set("cluster", p.Cluster.Name).Set("name", p.Name)
	changes = append(changes, m.KeySettings()...).Set("tls-hosts", p.TLS.Hosts...).Set("client-addr", p.ClientAddr)
	if p.Peers.Addr != daemon.DefaultPeerAddr || m.flags.Changed("peer-addr") {
		changes = changes.Set("peer-addr", p.Peers.Addr)
	}
	if p.DataDir != "" {
		changes = changes.Set("data-dir", p.DataDir)
	}
	if p.Placement.Zone != "" {
		changes = changes.Set("zone", p.Placement.Zone)
	}
	if p.Placement.NeverVote {
		changes = changes.Set("never-vote", "true")
	}
	// Remove old settings that could do harm. For example, root-token-file could bring back a
	// revoked token after a restore.
	for _, name := range []string{"root-token-file", "tls-cert", "tls-key", "tls-client-ca", "bootstrap-expect"} {
		// Without a value, Set removes the setting.
		changes = changes.Set(name)
	}
	seeds, endpoints := slices.Clone(p.Cluster.Join), []string{localEndpoint(p.ClientAddr)}
	if joined != nil {
		seeds, endpoints = slices.Insert(seeds, 0, joined.Seed), append(endpoints, joined.Endpoint) // see JoinedPeerAddrs
		for _, other := range joined.Members {
			seeds, endpoints = append(seeds, other.PeerAddrs...), append(endpoints, other.ClientAddrs...)
		}
	}
	changes = changes.Set("join-only", "true").Set("join", unique(seeds)...)
	return &setup.Pending{Keys: keys, Settings: changes, Member: p.Name, DataDir: p.DataDir, Token: token, Endpoints: unique(endpoints)}
}

// localEndpoint returns the address at which a client on this machine reaches the listen address.
// For a listener on all interfaces it uses 127.0.0.1, which remains valid if the machine's IP
// addresses change.
func localEndpoint(listen string) string {
	host, port, _ := net.SplitHostPort(listen) // the address was checked
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return listen
}

// unique returns the first occurrence of each item.
func unique(items []string) (out []string) {
	for _, item := range items {
		if !slices.Contains(out, item) {
			out = append(out, item)
		}
	}
	return out
}

// portsText lists the ports on which a member with these settings listens for other machines.
func portsText(s *daemon.Settings) string {
	gossip := portOf(cmp.Or(s.Cluster.GossipAddr, fmt.Sprint(discovery.DefaultGossipPort)))
	return fmt.Sprintf("TCP %s, %s and %s, and UDP %[3]s",
		portOf(s.ClientAddr), portOf(cmp.Or(s.Peers.Addr, daemon.DefaultPeerAddr)), gossip)
}
