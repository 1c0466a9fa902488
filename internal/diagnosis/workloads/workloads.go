// Package workloads diagnoses what applications store in the cluster: services, job queues,
// configurations, and data that keeps growing.
package workloads

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

// A harmless state becomes a finding after longWait, and a failure after shortWait. Both must be
// below the minute after which the leader stops examining unchanged keys.
const shortWait, longWait = 10 * time.Second, 45 * time.Second

// maxLookups limits the overwritten instances that an examination reads.
const maxLookups = 30

// Examiner remembers what earlier examinations have seen. Only one goroutine may use it.
type Examiner struct {
	Leases  kv.Leaser
	Cluster kv.Cluster

	term      kv.Term                  // of the last examination
	services  map[string]*availability // by name
	began     map[condition]time.Time  // what the last examination has seen
	displaced map[string]kv.KeyValue   // overwritten instances, which a compaction deletes
}

type condition struct{ what, of string }

// examination is one run of an [Examiner].
type examination struct {
	*Examiner
	findings
	store kv.KV
	seen  map[condition]time.Time
}

// age notes a condition, and returns for how long each examination has seen it.
func (e *examination) age(what, of string) time.Duration {
	c := condition{what: what, of: of}
	e.seen[c] = cmp.Or(e.began[c], time.Now())
	return time.Since(e.seen[c]).Round(time.Second)
}

// Examine returns the problems of services, queues and configurations. It reads all services
// and reports of programs, and the names of all keys.
func (e *Examiner) Examine(ctx context.Context, s kv.KV) ([]kv.Finding, error) {
	if term := e.Cluster.Status().Term; term != e.term { // this member saw nothing while another one led
		*e = Examiner{Leases: e.Leases, Cluster: e.Cluster, term: term}
	}
	s = background{KV: s}
	services, err := service.List(ctx, s)
	if err != nil {
		return nil, err
	}
	names := &survey{KV: s, jobs: map[string]notableJobs{}}
	queues, err := coord.ListQueues(ctx, names, "")
	if err != nil {
		return nil, err
	}
	found, err := rejections(ctx, s)
	if err != nil {
		return nil, err
	}
	run := examination{Examiner: e, findings: found, store: s, seen: map[condition]time.Time{}}
	for _, one := range services {
		run.checkInstances(one)
	}
	for _, q := range queues {
		run.checkFailedJobs(ctx, q, names.jobs[q.Name])
		run.checkWaitingJobs(ctx, q, names.jobs[q.Name])
	}
	run.checkSharedIDs(ctx, names.rewritten)
	isOnSeveralMachines := sync.OnceValue(func() bool { return run.isOnSeveralMachines(ctx) })
	for _, one := range services { // after the warnings, because the number of findings is limited
		run.checkRegistrations(one, isOnSeveralMachines)
	}
	e.began = run.seen
	return slices.Concat(run.findings, e.unavailable(services)), nil
}

type findings []kv.Finding

// add adds a finding that needs the permission to read the prefix key.
func (all *findings) add(kind, name, key, next, format string, args ...any) {
	f := kv.NewFinding(kind, name, fmt.Sprintf(format, args...), next)
	f.Key = key
	*all = append(*all, f)
}

// setDetail sets [kv.Finding.Detail] of the last finding.
func (all *findings) setDetail(format string, args ...any) {
	(*all)[len(*all)-1].Detail = fmt.Sprintf(format, args...)
}

// addCommand adds to [kv.Finding.Command] of the last finding. A client has chosen the name.
func (all *findings) addCommand(command, name string, placeholders ...string) {
	f := &(*all)[len(*all)-1]
	if f.Command != "" {
		f.Command += "\n"
	}
	f.Command += strings.Join(append([]string{quote.Command(command, name)}, placeholders...), " ")
}

const listInstances = "concord service ls --all"

// serviceProblem describes the failed instances of a service, or returns "". Disabled instances
// have not failed.
func serviceProblem(s service.Service) (problem, detail string) {
	all := slices.Concat(s.Instances, s.Crashed)
	down := slices.DeleteFunc(slices.Clone(all), func(in service.Instance) bool { return in.State != service.Down || in.Disabled })
	if len(down) == 0 {
		return "", ""
	}
	example := down[0].ID
	if !down[0].Since.IsZero() {
		example += " since " + down[0].Since.Format(time.RFC3339)
	}
	if reason := publicReason.FindString(down[0].Reason); reason != "" {
		example += " (" + reason + ")"
	}
	if slices.ContainsFunc(s.Healthy(), func(in service.Instance) bool { return in.Retained }) {
		example += "; most have failed at once, so clients still receive failed addresses for up to 5 minutes"
	}
	return fmt.Sprintf("the service %s has %d of %d instances down, such as %s", s.Name, len(down), len(all), example), instanceDetail(down[0])
}

func instanceDetail(in service.Instance) string {
	return strings.TrimSuffix(in.HostPort()+": "+in.Reason, ": ")
}

// publicReason matches the usual reasons of a failure. Other text can come from the instance, and
// contain a secret.
var publicReason = regexp.MustCompile(`HTTP status \d{3}|exit code \d{1,3}|connection refused|no route to host|no such host|` +
	`no response( within [\d.]{1,5}m?s (to the DNS lookup|to the connection attempt|on an open connection))?|` +
	`closed the connection without a response, and may expect TLS or have crashed|` +
	`gRPC status (UNAUTHENTICATED|PERMISSION_DENIED|UNAVAILABLE)|` +
	`certificate has expired|certificate signed by unknown authority|NOT_SERVING|` + servicekey.LeaseExpired)

func (e *examination) checkInstances(s service.Service) {
	problem, detail := serviceProblem(s)
	if problem == "" {
		return
	}
	canForget := len(s.Crashed) > 0 || s.MassFailure
	next := "repair or deregister the instances; the list shows the reasons"
	if canForget {
		next = "see the reasons; if the failed instances will not return, forget them"
	}
	e.add(kinds.Service, s.Name, service.Prefix+s.Name+"/", next, "%s", problem)
	e.setDetail("%s", detail)
	e.addCommand(listInstances, s.Name)
	if canForget {
		e.addCommand("concord service forget", s.Name)
	}
}
