package limits

import (
	"context"
	"net/http"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// maxRateDelay is the longest time for which a token's rate limit delays a request. It must
	// exceed 1 s, which is the normal wait at the lowest possible rate limit. It must stay below 2
	// s, after which the Python and TypeScript clients try another member.
	maxRateDelay = 1500 * time.Millisecond
	// minTokenBurst is the minimum number of requests that a token may send at once. One command
	// can need several requests, and should run without a delay even at the lowest rate.
	minTokenBurst = 10
	// minUpkeepRate is the lowest rate limit for background requests, such as renewing leases or
	// creating watches, in requests per second. It overrides a lower limit of an access token. It
	// applies separately to each class of background requests.
	minUpkeepRate = 100
)

// class is a category of requests. An access token's rate limit applies to each class separately.
// For example, many writes therefore cannot delay a new watch or a lock renewal.
type class uint8

const (
	workClass     class = iota
	leaseClass          // renews or ends a lease, lock, job or registration
	watchClass          // starts or ends a watch
	progressClass       // requests the progress of watches
	probeClass          // checks the connection, the members or the quorum
	loginClass          // etcd's clients log in before each stream
)

// methodClasses maps gRPC methods to their rate limit class. Methods that are not listed have the
// default class, workClass.
var methodClasses = map[string]class{
	"/etcdserverpb.Lease/LeaseKeepAlive": leaseClass,
	"/etcdserverpb.Lease/LeaseRevoke":    leaseClass,
	"/v3lockpb.Lock/Unlock":              leaseClass,
	"/v3electionpb.Election/Resign":      leaseClass,
	"/etcdserverpb.Watch/Watch":          watchClass,
	"/etcdserverpb.Auth/Authenticate":    loginClass,
	"/etcdserverpb.Auth/AuthStatus":      probeClass,
	"/etcdserverpb.Cluster/MemberList":   probeClass,
	"/etcdserverpb.Maintenance/Status":   probeClass,
}

// resumingMethods lists the gRPC methods for which [sender.resumes] is true.
var resumingMethods = map[string]bool{
	pb.Auth_Authenticate_FullMethodName:    true,
	pb.Watch_Watch_FullMethodName:          true,
	pb.Lease_LeaseKeepAlive_FullMethodName: true,
}

// of returns a copy of s whose rate limit category matches the content of the request.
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
		// Apply the rate limit for watches unless the parameter "initial" asks for the existing
		// keys too. Such a watch counts as a read.
		if q := r.URL.Query(); !q.Has("initial") || q.Get("initial") == "false" {
			return watchClass
		}
	case "cluster":
		if name == "identity" {
			return probeClass
		}
	}
	return workClass
}

// rate returns how many requests of this class an access token may send per second, given the
// token's configured rate limit.
func (c class) rate(token int64) int64 {
	if c == workClass {
		return token
	}
	return max(token, minUpkeepRate)
}

// reserveRate applies a rate limit to one request of the sender s. It returns how long the request
// must wait, and false if the request must be rejected. The parameter rate is the rate limit of the
// sender's access token. If it is 0, the member's limit per caller applies, which delays only the
// requests that resume watches and leases. A token's request is delayed for at most half of the
// time until its deadline. Otherwise it could time out during its execution, with an unknown
// outcome.
func (l *Limits) reserveRate(ctx context.Context, s sender, rate int64) (wait time.Duration, ok bool) {
	if r := l.requestRate; rate == 0 && s.resumes && r.interval > 0 {
		// Without a reservation, the caller's other requests could take each free place first.
		return r.reserve(s.key, r.interval, r.burst, min(max(maxRateDelay, r.interval), maxResumptionWait))
	}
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
