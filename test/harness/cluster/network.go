package cluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// Namespace is the name of a network namespace. The empty name is the namespace of the
// calling process.
type Namespace string

// NewNamespace creates a network namespace in which only the loopback device is up. The
// name contains the process ID.
func NewNamespace(suffix string) (Namespace, error) {
	n := Namespace(fmt.Sprintf("concord-%d-%s", os.Getpid(), suffix))
	if _, err := Run("ip", "netns", "add", string(n)); err != nil {
		return "", fmt.Errorf("cannot create a network namespace, which needs root and iproute2: %w", err)
	}
	return n, n.IP("link set lo up")
}

// IP runs the command ip with space-separated arguments in the namespace.
func (n Namespace) IP(args string) error {
	words := strings.Fields(args)
	if n != "" {
		words = append([]string{"-n", string(n)}, words...)
	}
	_, err := Run("ip", words...)
	return err
}

// Command returns a command that runs in the namespace. Signals reach the program, because the
// command ip replaces itself with the program.
func (n Namespace) Command(program string, args ...string) *exec.Cmd {
	if n == "" {
		return exec.Command(program, args...)
	}
	return exec.Command("ip", append([]string{"netns", "exec", string(n), program}, args...)...)
}

// Delete deletes the namespace and its devices.
func (n Namespace) Delete() error {
	_, err := Run("ip", "netns", "delete", string(n))
	return err
}

// Network is a set of hosts, each in a network namespace with the device eth0. Bridges in
// the hub namespace connect the hosts. Hosts at different bridges cannot reach each other.
type Network struct {
	Hub   Namespace
	Hosts []Namespace
}

// NewNetwork creates the hosts and the bridges br0, br1 and so on, and connects all
// hosts to br0. The caller must close the network, also after an error.
func NewNetwork(hub Namespace, hosts, bridges int) (*Network, error) {
	n := &Network{Hub: hub}
	for i := range bridges {
		if err := errors.Join(hub.IP(fmt.Sprintf("link add br%d type bridge mcast_snooping 0", i)), hub.IP(fmt.Sprintf("link set br%d up", i))); err != nil {
			return n, err
		}
	}
	for i := range hosts {
		host, err := NewNamespace(fmt.Sprint(i))
		if err != nil {
			return n, err
		}
		n.Hosts = append(n.Hosts, host)
		if err := hub.IP(fmt.Sprintf("link add p%d type veth peer name eth0 netns %s", i, host)); err != nil {
			return n, err
		}
		if err := errors.Join(n.Attach(i, 0), host.IP("link set eth0 up")); err != nil {
			return n, err
		}
	}
	return n, n.SetSubnet(0)
}

// Addr returns the address of a host in a subnet.
func Addr(subnet, host int) string { return fmt.Sprintf("10.77.%d.%d", subnet, 11+host) }

// SetSubnet moves all hosts to another subnet: host i gets the IP address Addr(subnet, i).
func (n *Network) SetSubnet(subnet int) error {
	for i := range n.Hosts {
		if err := n.SetAddr(i, Addr(subnet, i)); err != nil {
			return err
		}
	}
	return nil
}

// SetAddr replaces the IP address of a host.
func (n *Network) SetAddr(host int, addr string) error {
	return errors.Join(n.Hosts[host].IP("addr flush dev eth0 scope global"), n.Hosts[host].IP("addr add "+addr+"/24 dev eth0"))
}

// Attach connects a host to another bridge.
func (n *Network) Attach(host, bridge int) error {
	return n.Hub.IP(fmt.Sprintf("link set p%d master br%d up", host, bridge))
}

// Close deletes the namespaces of the hosts.
func (n *Network) Close() error {
	var errs []error
	for _, host := range n.Hosts {
		errs = append(errs, host.Delete())
	}
	n.Hosts = nil
	return errors.Join(errs...)
}
