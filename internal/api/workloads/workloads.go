// Package workloads diagnoses the services and job queues that applications store in the cluster.
// It finds failed service instances, and jobs that have failed permanently.
package workloads

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// Examine returns a problem report ([kv.Finding]) for each service with failed instances, and for
// each queue with jobs that have failed permanently (dead letters). It reads all services, and the
// names of all keys.
func Examine(ctx context.Context, s kv.KV) (found []kv.Finding, _ error) {
	add := func(kind, name, key, next, format string, args ...any) {
		f := kv.NewFinding(kind, name, fmt.Sprintf(format, args...), next)
		f.Key = key
		found = append(found, f)
	}
	services, err := service.List(ctx, s)
	if err != nil {
		return nil, err
	}
	for _, one := range services {
		if problem := serviceProblem(one); problem != "" {
			add("service", one.Name, service.Prefix+one.Name+"/", serviceAdvice(one), "%s", problem)
		}
	}
	queues, err := coord.ListQueues(ctx, s, "")
	for _, q := range queues {
		if q.Dead > 0 {
			add("queue", q.Name, q.Name+"/",
				"with its name, 'concord queue ls' shows the reasons, and 'concord queue retry --all' repeats the jobs",
				"jobs of the queue %q have failed for good: %d dead, %d waiting", q.Name, q.Dead, q.Waiting)
		}
	}
	return found, err
}

// serviceProblem describes the failed instances of a service, or returns "". Disabled instances
// have not failed.
func serviceProblem(s service.Service) string {
	all := slices.Concat(s.Instances, s.Crashed)
	down := slices.DeleteFunc(slices.Clone(all), func(in service.Instance) bool { return in.State != service.Down || in.Disabled })
	if len(down) == 0 {
		return ""
	}
	example := down[0].ID
	if !down[0].Since.IsZero() {
		example += " since " + down[0].Since.Format(time.RFC3339)
	}
	return fmt.Sprintf("the service %s has %d of %d instances down, such as %s", s.Name, len(down), len(all), example)
}

func serviceAdvice(s service.Service) string {
	advice := "'concord service ls " + s.Name + " --all' shows the reasons"
	if len(s.Crashed) > 0 || s.MassFailure {
		advice += "; if the failed instances will not return, run 'concord service forget " + s.Name + "'"
	}
	return advice
}
