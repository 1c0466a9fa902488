package workloads

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/service"
)

// serviceMemory is how long a service is remembered after its last healthy instance or its last
// recovery.
const serviceMemory = 5 * time.Minute

// availability is the recent past of a service.
type availability struct {
	lost       time.Time // since when an instance is down or none is healthy, or zero
	recoveries []time.Time
	hasFailed  bool   // the kind "service" has already reported this loss
	detail     string // of the latest loss
}

// unavailable finds the services that clients cannot use, or often could not use, although no
// instance is down now.
func (e *Examiner) unavailable(services []service.Service) (found findings) {
	const minAbsence, minRecoveries = 10 * time.Second, 3
	if e.services == nil {
		e.services = map[string]*availability{}
	}
	current := map[string]service.Service{}
	for _, s := range services {
		current[s.Name] = s
		if e.services[s.Name] == nil {
			e.services[s.Name] = new(availability)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(e.services)) {
		a := e.services[name]
		s, exists := current[name]
		a.update(s)
		key := service.Prefix + name + "/"
		isLost := !a.lost.IsZero() && time.Since(a.lost) >= minAbsence && !a.hasFailed
		switch {
		case !exists && time.Since(a.lost) > serviceMemory:
			delete(e.services, name)
		case !exists: // it was deregistered on purpose
		case isLost:
			found.add(kinds.ServiceGone, name, key, "if it is needed, see its instances; then register one again, or enable a disabled one",
				"the service %s has no usable instance: %d disabled, %d invalid", name, len(s.Instances)+len(s.Stopped), len(s.Invalid))
			found.setDetail("%s", a.detail)
			found.addCommand(listInstances, name)
			found.addCommand("concord service enable", name, "ID")
		case len(a.recoveries) >= minRecoveries:
			found.add(kinds.ServiceGone, name, key, "check the health checks, TTLs and restarts of its instances",
				"the service %s is flapping: it has lost and regained instances %d times in %v", name, len(a.recoveries), serviceMemory)
			found.setDetail("%s", a.detail)
			found.addCommand(listInstances, name)
		}
	}
	return found
}

func (a *availability) update(s service.Service) {
	a.recoveries = slices.DeleteFunc(a.recoveries, func(t time.Time) bool { return time.Since(t) > serviceMemory })
	problem, detail := serviceProblem(s)
	hasFailed := problem != ""
	if hasFailed || len(s.Healthy()) == 0 {
		a.detail = cmp.Or(detail, invalidDetail(s))
		a.lost = cmp.Or(a.lost, time.Now())
		a.hasFailed = a.hasFailed || hasFailed
	} else if !a.lost.IsZero() {
		*a = availability{recoveries: append(a.recoveries, time.Now()), detail: a.detail}
	}
}
