// Package workloads finds the failures of services and queues.
package workloads

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// Examination is not safe for concurrent use.
type Examination struct {
	// missed contains the services that had instances, with the time since which they have none.
	missed map[string]time.Time
}

// Run reads all services, and the names of all keys.
func (e *Examination) Run(ctx context.Context, s kv.KV) (found []kv.Finding, _ error) {
	add := func(kind, name, key, next, format string, args ...any) {
		f := kv.NewFinding(kind, name, fmt.Sprintf(format, args...), next)
		f.Key = key
		found = append(found, f)
	}
	services, err := service.List(ctx, s)
	if err != nil {
		return nil, err
	}
	before := e.missed
	e.missed = map[string]time.Time{}
	for _, one := range services {
		down := slices.DeleteFunc(slices.Clone(one.Instances), func(in service.Instance) bool { return in.State != service.Down || in.Disabled })
		if len(down) > 0 {
			add("service", one.Name, service.Prefix+one.Name+"/", "'concord service ls "+one.Name+" --all' shows the reasons",
				"the service %s has %d of %d instances down, such as %s", one.Name, len(down), len(one.Instances), down[0].ID)
		}
		if len(one.Instances) > 0 {
			e.missed[one.Name] = time.Time{}
			delete(before, one.Name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if since := cmp.Or(before[name], time.Now()); time.Since(since) < wiring.Linger {
			e.missed[name] = since
			add("service_gone", name, service.Prefix+name+"/", "if it should run, start it again", "the service %s has lost its last instance", name)
		}
	}
	queues, err := coord.ListQueues(ctx, s, "")
	for _, q := range queues {
		if q.Dead > 0 {
			add("queue", q.Name, q.Name+"/", "'concord queue ls' with its name shows the reasons, and 'concord queue retry' repeats the jobs",
				"jobs of the queue %q have failed for good: %d dead, %d waiting", q.Name, q.Dead, q.Waiting)
		}
	}
	return found, err
}
