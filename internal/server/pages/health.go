package pages

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/server/router"
	"github.com/concord-kv/concord/kv"
)

const (
	// checkTimeout is the timeout of one health check. It is shorter than etcd's request timeout, 7
	// s.
	checkTimeout = 5 * time.Second
	// leaderlessTimeout is the timeout of a linearizable read while the member has no leader. An
	// election usually takes less time. The timeout is shorter than checkTimeout, so that the
	// check soon reports the missing leader.
	leaderlessTimeout = time.Second
)

// check is one health check of /livez and /readyz.
type check struct {
	name string
	run  func(context.Context) checkResult
}

// checkResult is the result of a health check. reason is empty if the check passed. If
// warning is true, the reason is shown, but the member is still healthy.
type checkResult struct {
	reason, next string
	warning      bool
}

func (v checkResult) failed() bool { return v.reason != "" && !v.warning }

// line formats v as one line of a health page, in etcd's format.
func (v checkResult) line(name string) string {
	next := ""
	if v.next != "" {
		next = "; next: " + v.next
	}
	switch {
	case v.reason == "":
		return "[+]" + name + " ok\n"
	case v.warning:
		return "[!]" + name + " ok, but: " + v.reason + next + "\n"
	}
	return "[-]" + name + " failed: " + v.reason + next + "\n"
}

func resultOf(err error) checkResult {
	if err == nil {
		return checkResult{}
	}
	return checkResult{reason: err.Error(), next: kv.NextStep(err)}
}

// Readiness contains the health checks of a member.
type Readiness struct {
	member Member
	// live contains the checks of /livez, and ready those of /readyz. Each list begins with the
	// checks that etcd has, with the same names. The lists do not change after the server has
	// started.
	live, ready []check

	// Safe for concurrent use.
	stopping           atomic.Bool
	healthy, unhealthy atomic.Uint64 // results of /health
}

// NewReadiness returns the health checks of m.
func NewReadiness(m Member) *Readiness {
	r := &Readiness{member: m}
	local := check{"serializable_read", func(ctx context.Context) checkResult {
		return resultOf(tryRead(ctx, m.Store, kv.Eventual, checkTimeout))
	}}
	r.live = []check{{local.name, func(ctx context.Context) checkResult {
		err := tryRead(ctx, m.Store, kv.Eventual, checkTimeout)
		result := resultOf(err)
		// A restart would start the copy of the data again.
		isCopying := kv.CodeOf(err) == kv.Unavailable && copiesData(m)
		// Report the following errors only as warnings. If /livez failed, a supervisor would
		// restart the member. A restart does not fix these errors, and the cluster may need this
		// member's vote.
		mayBeWrong := errors.Is(err, kv.ErrCorrupt) || errors.Is(err, kv.ErrQuarantined)
		waitsForOthers := errors.Is(err, kv.ErrNoLeader)
		result.warning = isCopying || mayBeWrong || waitsForOthers
		return result
	}}}
	r.ready = []check{
		{"data_corruption", func(context.Context) checkResult { return corruptionResult(m) }},
		local,
		{"linearizable_read", func(ctx context.Context) checkResult {
			timeout := checkTimeout
			if m.Cluster.Status().Leader == 0 {
				timeout = leaderlessTimeout
			}
			return resultOf(tryRead(ctx, m.Store, kv.Strong, timeout))
		}},
		learnerCheck(m, m.Caps.MemberRules == nil),
		{"running", func(context.Context) checkResult {
			if r.stopping.Load() {
				return checkResult{reason: "this member is shutting down"}
			}
			return checkResult{}
		}},
	}
	if m.Caps.Health != nil {
		for i, c := range m.Caps.Health.Conditions() {
			r.ready = append(r.ready, check{c.Name, func(context.Context) checkResult {
				c := &m.Caps.Health.Conditions()[i]
				return checkResult{c.Reason, c.Next, c.Minor}
			}})
		}
	}
	return r
}

// learnerCheck returns a health check that fails if this member is a learner. If the last argument
// is true, the check only warns. /readyz normally uses the warning, because Concord's learners
// serve all requests.
func learnerCheck(m Member, warning bool) check {
	return check{LearnerCheck, func(context.Context) checkResult {
		switch {
		case m.Cluster.Status().Role != kv.LearnerRole:
			return checkResult{}
		case warning:
			return checkResult{reason: "this member is a learner", warning: true}
		}
		return checkResult{reason: "not supported for learner"} // etcd's text
	}}
}

// copiesData reports whether the member has joined its cluster, but has not received the cluster's
// data yet.
func copiesData(m Member) bool {
	s := m.Cluster.Status()
	return s.Member != 0 && s.Cluster == 0
}

// RequireAuth makes /readyz fail until authentication is enabled. Use it for a server that is
// configured to require authentication. While authentication is still off, such a server answers
// only health checks and version requests.
func (r *Readiness) RequireAuth(guard kv.Authorizer) {
	r.ready = append(r.ready, check{"authentication", func(context.Context) checkResult {
		if guard.Auth().Enabled {
			return checkResult{}
		}
		return checkResult{
			reason: "authentication is required but not enabled yet",
			next:   "a new cluster enables it after its first election; see the logs of the members",
		}
	}})
}

// corruptionResult returns the result of the check for damaged data. The check fails during the
// alarm CORRUPT of etcd, and during the data mismatch alarm of this member.
func corruptionResult(m Member) checkResult {
	switch activeAlarm(m, []string{kv.AlarmNoSpace.String()}) {
	case "":
		return checkResult{}
	case "ALARM " + kv.AlarmDataMismatch.String():
		return checkResult{
			reason: "the state of this member differs from the majority; it does not serve requests",
			next:   "restart this member with 'concord serve --rejoin'",
		}
	}
	return checkResult{reason: "alarm activated: " + kv.AlarmCorrupt.String()} // etcd's text
}

func tryRead(ctx context.Context, store kv.Store, level kv.ReadLevel, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := store.Range(ctx, kv.Range{Key: []byte{0}, KeysOnly: true, Limit: 1, Level: level})
	return err
}

// Live returns an error if the page /livez reports a failed check.
func (r *Readiness) Live(ctx context.Context) error { return firstFailure(ctx, r.live) }

// Ready returns an error if the page /readyz reports a failed check.
func (r *Readiness) Ready(ctx context.Context) error { return firstFailure(ctx, r.ready) }

// Counts returns how often the page /health has reported each result.
func (r *Readiness) Counts() (healthy, unhealthy uint64) { return r.healthy.Load(), r.unhealthy.Load() }

func (r *Readiness) count(ok bool) {
	if ok {
		r.healthy.Add(1)
	} else {
		r.unhealthy.Add(1)
	}
}

// LearnerCheck is the name of the check that fails on a learner.
const LearnerCheck = "non_learner"

// CheckError is the error for a failed health check. If several checks have failed, it describes
// the first one.
type CheckError struct {
	Check  string
	result checkResult
}

func (e *CheckError) Error() string {
	return strings.TrimSuffix(strings.TrimPrefix(e.result.line(e.Check), "[-]"), "\n")
}

func firstFailure(ctx context.Context, checks []check) error {
	for _, c := range checks {
		if v := c.run(ctx); v.failed() {
			return &CheckError{c.name, v}
		}
	}
	return nil
}

// installChecks serves health checks under a path. For example, /readyz runs all checks, and
// /readyz/NAME runs one.
func installChecks(routes *router.Router, path string, checks []check, alone ...check) {
	routes.Public(path, getOnly(func(w http.ResponseWriter, r *http.Request) {
		excluded := r.URL.Query()["exclude"]
		serveChecks(w, r, slices.DeleteFunc(slices.Clone(checks), func(c check) bool {
			return slices.Contains(excluded, c.name)
		}))
	}))
	for _, c := range checks {
		// A health check can behave differently when it is requested alone, as in /readyz/NAME. Use
		// that variant if there is one.
		if i := slices.IndexFunc(alone, func(other check) bool { return other.name == c.name }); i >= 0 {
			c = alone[i]
		}
		routes.Public(path+"/"+c.name, getOnly(func(w http.ResponseWriter, r *http.Request) {
			serveChecks(w, r, []check{c})
		}))
	}
}

// serveChecks runs the checks and responds with "ok" or an error status. The response contains the
// result of each check only if a check has failed or the request has the parameter verbose.
func serveChecks(w http.ResponseWriter, r *http.Request, checks []check) {
	list, healthy := runChecks(r.Context(), checks)
	if !healthy {
		http.Error(w, list, http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if r.URL.Query().Has("verbose") {
		fmt.Fprint(w, list)
	}
	fmt.Fprintln(w, "ok")
}

// runChecks runs the checks. It returns a list with one line per check, and whether the member is
// healthy.
func runChecks(ctx context.Context, checks []check) (list string, healthy bool) {
	var text strings.Builder
	healthy = true
	for _, c := range checks {
		v := c.run(ctx)
		healthy = healthy && !v.failed()
		text.WriteString(v.line(c.name))
	}
	return text.String(), healthy
}
