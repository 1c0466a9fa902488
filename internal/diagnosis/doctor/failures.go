package doctor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/peertls"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/internal/sys/tlserr"
)

const certificateAdvice = "give %s a current peer certificate for its address, with the key usages serverAuth and clientAuth, " +
	"and with a name and a CA that the other members accept; if it has one, check their peer TLS settings and clocks"

const trustAdvice = "check the peer CA file, the allowed names, the revocation list and the clock of %s; " +
	"if they are right, replace the peer certificates that it rejects"

// describeFailure returns the error of a connection, and its meaning if the text misleads.
func describeFailure(err error) string {
	if leaf := tlserr.RejectedCertificate(err); leaf != nil {
		return fmt.Sprintf("its certificate from the issuer %.64q is rejected: %v", leaf.Issuer.CommonName, err)
	}
	switch {
	case posix.IsError(err, syscall.EADDRNOTAVAIL):
		return fmt.Sprintf("no ephemeral port or source address is available: %v", err)
	case isForbiddenRoute(err):
		return fmt.Sprintf("a local route or rule forbids the address: %v", err)
	}
	return err.Error()
}

// isForbiddenRoute recognizes the route types blackhole and prohibit; see ip-route(8).
func isForbiddenRoute(err error) bool {
	return posix.IsError(err, syscall.EINVAL) || posix.IsError(err, syscall.EACCES) || posix.IsError(err, syscall.EPERM)
}

func isRejectedByPeer(err error) bool {
	failure, ok := errors.AsType[*peertls.HandshakeError](err)
	return ok && failure.ByPeer
}

// isHandshakeTimeout reports whether an open port has stayed silent.
func isHandshakeTimeout(err error) bool {
	if failure, ok := errors.AsType[*net.OpError](err); ok && failure.Op == "dial" {
		return false
	}
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// pathAdvice returns the advice for an error that neither member causes, or "".
func (d *Doctor) pathAdvice(err error) string {
	self := d.host.Name
	switch {
	case errors.As(err, new(*sizeError)):
		return "give the interfaces and tunnels between the members one MTU that the whole path carries"
	case posix.IsError(err, syscall.EADDRNOTAVAIL):
		return "on " + self + ", stop the program that uses up the ports ('ss -tanp'), or widen net.ipv4.ip_local_port_range; " +
			"if ports are free, check its IP addresses"
	case isForbiddenRoute(err), posix.IsError(err, syscall.ENETUNREACH), posix.IsError(err, syscall.EHOSTUNREACH):
		return "check the routes ('ip route get') and the ARP entries of " + self + ", and the firewalls on the way"
	case posix.IsError(err, syscall.ECONNRESET), errors.Is(err, io.EOF):
		return "something accepts the connections and ends them: check the firewalls and proxies between the members"
	}
	return ""
}

// portAdvice returns the advice for a failed connection to a port of a running member.
func (d *Doctor) portAdvice(member string, port port, err error) string {
	const firewall = "open this port in the firewall"
	if port == gossipPort {
		return firewall
	}
	setting := "--" + port.name + "-advertise of " + member
	if port == peerPort && d.host.HasPeerList {
		setting = "the peer address of " + member
	}
	failure, isNetwork := errors.AsType[net.Error](err)
	rejected, isRejected := errors.AsType[*transport.RejectedError](err)
	switch path := d.pathAdvice(err); {
	case errors.As(err, new(*net.DNSError)):
		return "the name does not resolve: correct its DNS record, or " + setting
	case path != "":
		return path + "; if the address is wrong, correct " + setting
	case errors.Is(err, peertls.ErrNoPeerPort):
		return "correct the port mapping or the proxy for this address, or " + setting
	case isRejectedByPeer(err):
		return fmt.Sprintf(trustAdvice, member)
	case tlserr.RejectedCertificate(err) != nil:
		return fmt.Sprintf(certificateAdvice, member)
	case isRejected && rejected.Reason == transport.WrongMember:
		return "the address leads to another member: correct its DNS record, NAT rule or proxy, or " + setting
	case !isNetwork:
		return "the handshake fails: check the TLS settings, certificates and clocks of both members, and what listens at " + setting
	case failure.Timeout():
		return firewall + ", and check its NAT rules; if the address is wrong, correct " + setting + "; otherwise " + lossAdvice
	}
	return "nothing listens at this address, or a firewall rejects it: correct " + setting +
		", or its listen address; if both are right, " + firewall
}

// isolationAdvice returns the advice for a member that can connect to no other.
func (d *Doctor) isolationAdvice(err error) string {
	self := d.host.Name
	switch path := d.pathAdvice(err); {
	case errors.As(err, new(*net.DNSError)):
		return resolverAdvice(self)
	case path != "":
		return path
	case isRejectedByPeer(err):
		return fmt.Sprintf(certificateAdvice, self)
	case tlserr.RejectedCertificate(err) != nil:
		return fmt.Sprintf(trustAdvice, self)
	}
	return "check the firewall for outgoing connections and the routes of " + self +
		", its NAT rules, and that the peer ports of the others are open; if the address is wrong, check its DNS and /etc/hosts"
}

const lossAdvice = "check the links for lost packets, including each link of a bond"
