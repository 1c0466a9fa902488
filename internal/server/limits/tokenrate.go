package limits

import (
	"context"
	"net/http"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// maxRateDelay is the longest time for which a token's rate limit delays a request. At the lowest rate, a request
	// must be able to wait 1 s. After 2 s, the Python and TypeScript clients would give up and try another member.
	maxRateDelay = 1500 * time.Millisecond
	// minTokenBurst lets one command, which can need several requests, run without a delay at the lowest rate.
	minTokenBurst = 10
	// minUpkeepRate is the lowest rate of all classes except workClass.
	minUpkeepRate = 100
)

// class is a group of requests that have their own count towards the rate of a token. Idle clients therefore leave the
// rate to busy ones, and busy clients cannot end a lock or keep a watch from starting.
type class uint8

const (
	workClass     class = iota
	leaseClass          // renews or ends a lease, lock, job or registration
	watchClass          // starts or ends a watch
	progressClass       // requests the progress of watches
	probeClass          // checks the connection, the members or the quorum
)

// methodClasses contains the gRPC methods outside workClass.
var methodClasses = map[string]class{
	"/etcdserverpb.Lease/LeaseKeepAlive": leaseClass,
	"/etcdserverpb.Lease/LeaseRevoke":    leaseClass,
	"/v3lockpb.Lock/Unlock":              leaseClass,
	"/v3electionpb.Election/Resign":      leaseClass,
	"/etcdserverpb.Watch/Watch":          watchClass,
	"/etcdserverpb.Auth/AuthStatus":      probeClass,
	"/etcdserverpb.Cluster/MemberList":   probeClass,
	"/etcdserverpb.Maintenance/Status":   probeClass,
}

// of returns s with the class of a gRPC message, if that differs from the class of its method.
func (s sender) of(request any) sender {
	switch r := request.(type) {
	case *pb.RangeRequest:
		if r.CountOnly && len(r.RangeEnd) == 0 {
			s.class = probeClass
		}
	case *pb.WatchRequest:
		if r.GetProgressRequest() != nil {
			s.class = progressClass
		}
	}
	return s
}

func classOfHTTP(r *http.Request) class {
	switch collection, name, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v1/"), "/"); collection {
	case "leases", "locks", "queue-claims", "services":
		if r.Method == http.MethodPut || r.Method == http.MethodDelete || r.Method == http.MethodPatch {
			return leaseClass
		}
	case "watch":
		if q := r.URL.Query(); !q.Has("initial") || q.Get("initial") == "false" { // initial reads keys
			return watchClass
		}
	case "cluster":
		if name == "identity" {
			return probeClass
		}
	}
	return workClass
}

// rate returns the requests per second of the class, for a token with the given rate.
func (c class) rate(token int64) int64 {
	if c == workClass {
		return token
	}
	return max(token, minUpkeepRate)
}

// reserveRate is [rateLimiter.reserve] for the limit of s. rate is that of its token, or 0 for the limit of the member,
// which delays no request. A request keeps half of its time for its execution, so that a rate causes no unknown outcome.
func (l *Limits) reserveRate(ctx context.Context, s sender, rate int64) (wait time.Duration, ok bool) {
	if rate == 0 {
		wait = l.requestRate.take(s.key)
		return wait, wait == 0
	}
	interval, longest := time.Second/time.Duration(s.class.rate(rate)), maxRateDelay
	if deadline, ok := ctx.Deadline(); ok {
		longest = min(longest, max(0, time.Until(deadline)/2))
	}
	return l.requestRate.reserve(s.mark+uint64(s.class), interval, max(time.Second, minTokenBurst*interval), longest)
}
