package member

import (
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/concord-kv/concord/internal/cluster/discovery"
	"github.com/concord-kv/concord/internal/member/peertls"
	"github.com/concord-kv/concord/internal/sys/posix"
)

// observations implements [bootstrap.Config.Observations]. Clients read the result without a login,
// so it quotes no error, which can name another cluster, and no name, which can be a pasted secret.
func (d *peerDiscovery) observations(failed map[string]error) []string {
	if d == nil {
		return nil
	}
	for _, p := range d.Problems() {
		if p.Source == discovery.SourceSeeds {
			failed[p.Target] = p.Err
		}
	}
	for _, p := range d.Foreign() {
		if p.Reason == discovery.OtherSecret || p.Source == discovery.SourceSeeds || len(failed) == 0 { // a neighbor must hide no seed
			failed[p.Addr] = peertls.ErrOtherSecret
		}
	}
	var mistakes, absences []string
	for _, target := range slices.Sorted(maps.Keys(failed)) {
		err := failed[target]
		if _, invalid := netip.ParseAddrPort(target); invalid != nil {
			target = "a name in join, join-dns or join-file"
		}
		switch netErr, isNetErr := errors.AsType[net.Error](err); {
		case isStarting(err):
		case errors.Is(err, peertls.ErrOtherSecret):
			mistakes = append(mistakes, target+" has another secret or cluster name")
		case errors.As(err, new(*net.DNSError)):
			mistakes = append(mistakes, target+" does not resolve")
		case posix.IsError(err, syscall.ECONNREFUSED):
			absences = append(absences, target+" refuses connections")
		case isNetErr && netErr.Timeout(), posix.IsError(err, syscall.EHOSTUNREACH):
			absences = append(absences, target+" is down or blocked")
		default:
			absences = append(absences, target+" leads to no peer port that accepts this process")
		}
	}
	return slices.Compact(append(mistakes, absences...))
}
