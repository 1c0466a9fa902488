//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// With -failover, the clients know only one name for all members. The program then needs its own
// hosts file and firewall.

const (
	clusterName = "members.test"
	insideMark  = "CLIENTS_IN_NAMESPACE"
)

// addresses contains three sets of client addresses, each with one address per member. The members
// move from one set to the next.
var addresses = strings.Fields("127.0.0.8 127.0.0.9 127.0.0.10 127.0.0.16 127.0.0.17 127.0.0.18 127.0.0.32 127.0.0.33 127.0.0.34")

func withPort(hosts ...string) (all []string) {
	for _, host := range hosts {
		all = append(all, host+":2379")
	}
	return all
}

// enterNamespace executes this program again in new user, network and mount namespaces, unless it
// already runs there. The new network has only the loopback device.
func enterNamespace() error {
	if os.Getenv(insideMark) != "" {
		return command("ip", "link", "set", "lo", "up")
	}
	unshare, lookErr := exec.LookPath("unshare")
	self, err := os.Executable()
	if err = errors.Join(err, lookErr); err != nil {
		return err
	}
	return syscall.Exec(unshare, append([]string{"unshare", "-rnm", self}, os.Args[1:]...),
		append(os.Environ(), insideMark+"=1", "RESOLV_MULTI=on"))
}

func command(line ...string) error {
	_, err := cluster.Run(line[0], line[1:]...)
	return err
}

func (s *scenario) prepareName() error {
	return errors.Join(s.writeHosts(addresses[:3]), command("mount", "--bind", s.path("hosts"), "/etc/hosts"))
}

func (s *scenario) writeHosts(ips []string) error {
	const end = " " + clusterName + "\n"
	return os.WriteFile(s.path("hosts"), []byte("127.0.0.1 localhost\n"+strings.Join(ips, end)+end), 0o600)
}

// failOver injects several faults in turn, and checks that all clients keep working after each one.
func (s *scenario) failOver(ctx context.Context) error {
	for _, row := range []struct {
		name   string
		inject func() error
	}{
		// The clients fail over from member to member, so each of the next three faults hits the
		// member that they are using.
		{"a member is paused", func() error { return s.pause(ctx, s.Members[0]) }},
		{"a member drops packets", func() error { return s.drop(ctx, addresses[1]) }},
		{"a member has no leader", func() error { return s.disconnect(ctx, s.Members[2]) }},
		{"the name has moved", func() error { return errors.Join(s.writeHosts(addresses[3:6]), s.move(ctx, addresses[3:6])) }},
		{"the profile has moved", func() error {
			return errors.Join(s.saveProfiles(withPort(addresses[6:]...)), s.move(ctx, addresses[6:]))
		}},
	} {
		if _, err := s.waitLeader(ctx); err != nil {
			return err
		}
		if err := row.inject(); err != nil {
			return fmt.Errorf("%s: %w", row.name, err)
		}
		fmt.Printf("%s: all clients have continued\n", row.name)
	}
	return nil
}

func (s *scenario) drop(ctx context.Context, ip string) error {
	rules := "add table ip f; add chain ip f i { type filter hook input priority 0; }; add rule ip f i ip daddr " + ip + " drop"
	return errors.Join(command("nft", rules), s.waitProgress(ctx), command("nft", "delete table ip f"))
}

// move restarts all members with new client addresses. It restarts them at the same time, so that
// no client can learn the new addresses from a member.
func (s *scenario) move(ctx context.Context, ips []string) (err error) {
	s.Kill()
	for i, addr := range withPort(ips...) {
		m := s.Members[i]
		m.Args[slices.Index(m.Args, m.ClientAddr)], m.ClientAddr = addr, addr
		err = errors.Join(err, m.Start())
	}
	return errors.Join(err, s.waitProgress(ctx))
}
