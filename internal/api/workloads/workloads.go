// Package workloads diagnoses what applications store in the cluster: services, job queues,
// configurations, and data that keeps growing.
package workloads

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// Examiner remembers what earlier examinations have seen. Only one goroutine may use it.
type Examiner struct {
	services map[string]*availability // by name
}

// Examine returns the problems of services, queues and configurations. It reads all services and
// reports of programs, and the names of all keys.
func (e *Examiner) Examine(ctx context.Context, s kv.KV) ([]kv.Finding, error) {
	services, err := service.List(ctx, s)
	if err != nil {
		return nil, err
	}
	queues, err := coord.ListQueues(ctx, s, "")
	if err != nil {
		return nil, err
	}
	found, err := rejections(ctx, s)
	if err != nil {
		return nil, err
	}
	for _, one := range services {
		if problem := serviceProblem(one); problem != "" {
			found.add("service", one.Name, service.Prefix+one.Name+"/", serviceAdvice(one), "%s", problem)
		}
	}
	for _, q := range queues {
		if q.Dead > 0 {
			found.add("queue", q.Name, q.Name+"/",
				"with its name, 'concord queue ls' shows the reasons, and 'concord queue retry --all' repeats the jobs",
				"jobs of the queue %q have failed for good: %d dead, %d waiting", q.Name, q.Dead, q.Waiting)
		}
	}
	return slices.Concat(found, waitingJobs(queues), e.unavailable(services)), nil
}

type findings []kv.Finding

// add adds a finding whose details need the permission to read the prefix key.
func (all *findings) add(kind, name, key, next, format string, args ...any) {
	f := kv.NewFinding(kind, name, fmt.Sprintf(format, args...), next)
	f.Key = key
	*all = append(*all, f)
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
	if reason := publicReason.FindString(down[0].Reason); reason != "" {
		example += " (" + reason + ")"
	}
	return fmt.Sprintf("the service %s has %d of %d instances down, such as %s", s.Name, len(down), len(all), example)
}

// publicReason matches the usual reasons of a failure. Other text can come from the instance, and
// contain a secret.
var publicReason = regexp.MustCompile(`HTTP status \d{3}|exit code \d{1,3}|connection refused|no route to host|no such host|` +
	`no response|certificate has expired|certificate signed by unknown authority|NOT_SERVING|` + servicekey.LeaseExpired)

func serviceAdvice(s service.Service) string {
	advice := "'concord service ls " + s.Name + " --all' shows the reasons"
	if len(s.Crashed) > 0 || s.MassFailure {
		advice += "; if the failed instances will not return, run 'concord service forget " + s.Name + "'"
	}
	return advice
}
