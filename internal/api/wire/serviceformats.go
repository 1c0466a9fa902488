package wire

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/service"
)

// The formats of a list of instances. The command line uses the same formats.
const (
	FormatJSON       = "json"
	FormatPrometheus = "prometheus"
	FormatHosts      = "hosts"
	FormatText       = "text"
)

// EncodeServices encodes the services and their instances in the given format, such as
// [FormatHosts]. The argument single is true if the client has requested one service by its name.
func EncodeServices(format string, services []service.Service, single bool) (out []byte) {
	switch {
	case format == FormatHosts:
		return encodeHosts(services)
	case format == FormatText:
		return encodeText(services, single)
	case format == FormatPrometheus:
		out, _ = EncodeJSON(targetGroups(services)) // never fails for these types
	case single:
		out, _ = EncodeJSON(services[0])
	default:
		out, _ = EncodeJSON(Services{Services: services})
	}
	return out
}

// SelectInstances returns the service with only those instances that have every given tag. Unless
// all is true, the result contains only healthy instances.
func SelectInstances(s service.Service, all bool, tags []string) service.Service {
	if !all {
		s.Instances, s.Stopped, s.Crashed = s.Healthy(), nil, nil
	}
	return s.WithTags(tags...)
}

func appendMassFailure(out []byte, s *service.Service) []byte {
	if !s.MassFailure {
		return out
	}
	return fmt.Appendf(out, "# mass failure of %s: the list contains the last healthy instances\n", s.Name)
}

// encodeHosts formats the service instances as lines for /etc/hosts. It skips instances whose
// address is a host name, because the format needs an IP address.
func encodeHosts(services []service.Service) (out []byte) {
	for _, s := range services {
		out = appendMassFailure(out, &s)
		listed := map[string]bool{}
		for _, in := range s.Instances {
			if _, err := netip.ParseAddr(in.Address); err == nil && !listed[in.Address] {
				listed[in.Address] = true
				out = fmt.Appendf(out, "%s\t%s.service.concord\n", in.Address, s.Name)
			}
		}
	}
	return out
}

// encodeText returns one line per instance: HOST:PORT and the weight. In a list of all services,
// each line starts with the name of the service. The lines contain no free text, so that a script
// can copy them into a configuration file.
func encodeText(services []service.Service, single bool) (out []byte) {
	for _, s := range services {
		out = appendMassFailure(out, &s)
		for _, in := range s.Instances {
			if !single {
				out = fmt.Appendf(out, "%s ", s.Name)
			}
			out = fmt.Appendf(out, "%s %d\n", in.HostPort(), in.Weight)
		}
	}
	return out
}

const labelPrefix = "__meta_concord_"

func targetGroups(services []service.Service) Targets {
	groups := Targets{} // Prometheus needs an empty list, not null
	for _, s := range services {
		for _, in := range slices.Concat(s.Instances, s.Crashed) {
			labels := map[string]string{
				labelPrefix + "service": s.Name, labelPrefix + "id": in.ID, labelPrefix + "state": string(in.State),
				labelPrefix + "mass_failure": strconv.FormatBool(s.MassFailure),
				// The list of tags starts and ends with a comma, so that a pattern such as
				// ".*,v2,.*" also matches the first and the last tag.
				labelPrefix + "tags": "," + strings.Join(in.Tags, ",") + ",",
			}
			if in.Disabled {
				labels[labelPrefix+"disabled"] = "true"
			}
			for _, name := range slices.Sorted(maps.Keys(in.Meta)) {
				labels[labelPrefix+"meta_"+strings.Map(labelRune, name)] = in.Meta[name]
			}
			groups = append(groups, TargetGroup{Targets: []string{in.HostPort()}, Labels: labels})
		}
	}
	return groups
}

func labelRune(r rune) rune {
	if 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' {
		return r
	}
	return '_'
}
