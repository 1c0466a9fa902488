package workloads

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/service"
)

// checkRegistrations reports the first mistake in a service that has usable instances.
func (e *examination) checkRegistrations(s service.Service, isOnSeveralMachines func() bool) {
	healthy := s.Healthy()
	loopback := slices.IndexFunc(healthy, func(in service.Instance) bool { return isLoopback(in.Address) })
	unchecked := slices.IndexFunc(s.Instances, func(in service.Instance) bool { return in.State == service.Unknown && in.Since.IsZero() })
	key := service.Prefix + s.Name + "/"
	switch {
	case unchecked >= 0 && e.age("unchecked", key+s.Instances[unchecked].ID) >= longWait:
		in := s.Instances[unchecked]
		e.add(kinds.ServiceGone, s.Name, key,
			"a member must run without --no-health-checks, and most members must get the same result; see the instance",
			"the health check of the instance %s of the service %s has had no result for %v", in.ID, s.Name, longWait)
		e.setDetail("%s", instanceDetail(in))
	case len(s.Invalid) > 0 && len(healthy) > 0:
		e.add(kinds.ServiceGone, s.Name, key, "correct or delete its key, which the list shows",
			"the service %s has an invalid registration, which clients do not receive", s.Name)
		e.setDetail("%s", invalidDetail(s))
	case loopback >= 0 && isOnSeveralMachines():
		e.add(kinds.ServiceGone, s.Name, key, "register it with an address that its clients can reach; see the instance",
			"the instance %s of the service %s has a loopback address, which other machines cannot reach", healthy[loopback].ID, s.Name)
		e.setDetail("%s", instanceDetail(healthy[loopback]))
	default:
		return
	}
	e.addCommand(listInstances, s.Name)
}

func invalidDetail(s service.Service) string {
	if len(s.Invalid) == 0 {
		return ""
	}
	return fmt.Sprintf("%q: %s", s.Invalid[0].Key, s.Invalid[0].Reason)
}

func (e *examination) isOnSeveralMachines(ctx context.Context) bool {
	members, _ := e.Cluster.Members(ctx) // empty after an error
	hosts := map[string]bool{}
	for _, m := range members {
		for _, addr := range m.PeerAddrs {
			if host, _, err := net.SplitHostPort(addr); err == nil && !isLoopback(host) {
				hosts[host] = true
				break
			}
		}
	}
	return len(hosts) > 1
}

func isLoopback(host string) bool {
	return net.ParseIP(host).IsLoopback() || host == "localhost" || strings.HasSuffix(host, ".localhost")
}
