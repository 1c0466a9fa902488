package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/internal/text/quote"
)

// findMember selects the member's name and data directory if neither --name nor --data-dir is set.
// It looks for existing data below s.DataDir, so that a member keeps its data when its host name or
// ports change.
func (s *Settings) findMember(log *slog.Logger) error {
	if !s.Cluster.findMember {
		return s.findPortsOfNamedMember()
	}
	host, err := HostName()
	if err != nil {
		return err
	}
	members, err := backup.FindMembers(s.DataDir, s.Cluster.Name)
	if err != nil {
		return err
	}
	isRemoved := func(m backup.FoundMember) bool { return m.Removed }
	// Skip the data directories of removed members, unless --leave-on-stop is set. With that flag,
	// a member is removed whenever it stops. If it restarted in an empty directory, it could form a
	// second cluster.
	if !s.Cluster.LeaveOnStop {
		members = slices.DeleteFunc(members, isRemoved)
	}
	stopped := slices.DeleteFunc(slices.Clone(members), func(m backup.FoundMember) bool { return m.InUse })
	if withData := slices.DeleteFunc(slices.Clone(stopped), isRemoved); len(withData) > 0 {
		stopped = withData
	}
	if own := slices.IndexFunc(stopped, func(m backup.FoundMember) bool { return m.Name == host }); own > 0 {
		stopped[0], stopped[own] = stopped[own], stopped[0]
	}
	if s.Cluster.findPorts {
		return s.findPorts(host, members, stopped)
	}
	own := filepath.Join(s.DataDir, host)
	if _, err := os.Stat(own); err == nil || len(stopped) == 0 {
		s.Name, s.DataDir = host, own
		return nil
	}
	if len(stopped) > 1 {
		return usererr.Usagef("%s contains the data of several members, but none has the name of this host, %s: "+
			"select one of them with --data-dir", s.DataDir, host)
	}
	s.Name, s.DataDir = stopped[0].Name, stopped[0].Dir
	log.Warn("using the existing data directory of this cluster, although the host name has changed; "+
		"if the directory is a copy and its member still runs on another host, stop this process and specify another --data-dir",
		"dir", s.DataDir, "member", s.Name, "host", host)
	return nil
}

// checkStrayData keeps a member from starting empty by mistake. Before the first start, it returns
// an error if the member's data seems to be in the wrong directory, for example after a restore.
func (s *Settings) checkStrayData() error {
	if s.dataBase == "" {
		return nil
	}
	if started, err := backup.Started(s.DataDir); started || err != nil {
		return nil // the start of the member reports the error
	}
	hasEmptyFile := s.path != "" && len(s.File) == 0
	isAlone := s.Cluster.Name == "" && len(s.Peers.All) == 0
	if hasEmptyFile && isAlone { // a failed deployment or a power failure can have emptied it
		return usererr.Usage(fmt.Errorf("the settings file %s is empty, so this member would start a new cluster in %s", s.path, s.DataDir),
			"Restore the file. For a new cluster, set --data-dir, or omit --config.")
	}
	peers, _ := flagvalue.ParsePeers(s.Peers.All) // validated by check
	for _, m := range backup.FindStray(s.dataBase, s.DataDir) {
		if m.Name != s.Name && peers[m.Name] != "" {
			continue // another member of this cluster
		}
		err := fmt.Errorf("%s contains the data of the member %s, but this member would start without data in %s", m.Dir, m.Name, s.DataDir)
		return usererr.Usage(WithPublicCause(err, "its default data directory is empty, but its machine has the data of "+m.Name),
			fmt.Sprintf("To use the data, set --name %s --data-dir %s (name and data-dir in a settings file). "+
				"To start without them, set --data-dir to a new directory.", quote.Shell(m.Name), quote.Shell(m.Dir)))
	}
	return nil
}

// With --env dev, several members can be started on one machine with the same command line. Each
// member has its own directory, and uses the next free client port and peer port.
const (
	maxLocalMembers = 10
	localPortStep   = 100
)

// findPorts picks a member name, a data directory and free ports for this process.
func (s *Settings) findPorts(host string, members, stopped []backup.FoundMember) error {
	type choice struct {
		backup.FoundMember
		port int // number of the pair of ports
	}
	var choices []choice
	// Prefer to restart a stopped member on its usual ports.
	for _, m := range stopped {
		choices = append(choices, choice{m, localPort(host, m.Name)})
	}
	for port := range maxLocalMembers {
		name := host
		if port > 0 {
			name = fmt.Sprintf("%s-%d", host, port+1)
		}
		if len(stopped) > 0 {
			choices = append(choices, choice{stopped[0], port})
		} else if !slices.ContainsFunc(members, func(m backup.FoundMember) bool { return m.Name == name }) {
			choices = append(choices, choice{backup.FoundMember{Dir: filepath.Join(s.DataDir, name), Name: name}, port})
		}
	}
	// Run the first member whose ports are free. The ports act as a lock, so two processes cannot
	// pick the same member and ports.
	for _, c := range choices {
		err := s.listenLocal(c.port)
		if !posix.IsError(err, syscall.EADDRINUSE) {
			s.Name, s.DataDir = c.Name, c.Dir
			return err
		}
	}
	return errNoLocalPorts
}

var errNoLocalPorts = usererr.Usagef("all ports for %d members on this machine are in use (2380, 2480, …): "+
	"specify --peer-addr, --client-addr and --data-dir", maxLocalMembers)

// findPortsOfNamedMember listens on the first free client and peer ports, for a member whose name
// is already known. It does nothing unless ports are chosen automatically.
func (s *Settings) findPortsOfNamedMember() error {
	if !s.Cluster.findPorts {
		return nil
	}
	// Take the first free pair of ports. A restarted member thus gets its old pair back, as long as
	// the other local members still hold theirs.
	for pair := range maxLocalMembers {
		if err := s.listenLocal(pair); !posix.IsError(err, syscall.EADDRINUSE) {
			return err
		}
	}
	return errNoLocalPorts
}

// localPort numbers the members that run on one machine, so that each gets its own client port and
// peer port. It returns 0 for the member named HOST, 1 for HOST-2, and so on.
func localPort(host, name string) int {
	number := strings.TrimPrefix(name, host)
	number = number[strings.LastIndex(number, "-")+1:]
	if n, err := strconv.Atoi(number); err == nil && n > 1 && n <= maxLocalMembers {
		return n - 1
	}
	return 0
}

// listenLocal listens on the client and peer ports with the given index. Index 0 means the ports
// 2379 and 2380. After an error, neither port is open.
func (s *Settings) listenLocal(pair int) error {
	peerPort := 2380 + pair*localPortStep
	clientPort := peerPort - 1
	peers, err := net.Listen("tcp", fmt.Sprintf(":%d", peerPort))
	if err != nil {
		return fmt.Errorf("--peer-addr: %w", err)
	}
	clients, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", clientPort))
	if err != nil {
		return errors.Join(fmt.Errorf("--client-addr: %w", err), peers.Close())
	}
	s.Cluster.listener, s.Peers.Addr = peers, peers.Addr().String()
	s.clients, s.ClientAddr = clients, clients.Addr().String()
	return nil
}
