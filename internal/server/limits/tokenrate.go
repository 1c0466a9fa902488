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
	// minTokenBurst is the minimum number of requests that a token may send at once. One command can need several requests,
	// and should run without a delay even at the lowest rate.
	minTokenBurst = 10
	// minUpkeepRate is the minimum rate limit, in requests per second, for background requests. These are the requests of all
	// classes except workClass.
	minUpkeepRate = 100
)

// class is a category of requests. The rate limit of a token applies to each class separately. Therefore the background requests of
// idle clients do not use up the rate limit for reads and writes. Conversely, many reads and writes cannot delay the start of a
// watch, or delay the renewal of a lock until the lock expires.
type class uint8

const (
	workClass     class = iota
	leaseClass          // renews or ends a lease, lock, job or registration
	watchClass          // starts or ends a watch
	progressClass       // requests the progress of watches
	probeClass          // checks the connection, the members or the quorum
)

// methodClasses maps gRPC methods to their rate limit class. Methods that are not listed have the default class, workClass.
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

// of returns a copy of s whose field class selects the rate limit for the decoded gRPC request. Normally the gRPC method alone
// determines the class, and the copy is unchanged. The two exceptions are a count-only range request for a single key, and a watch
// progress request.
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
		// A watch with the URL parameter "initial" also reads the existing keys, so the rate limit for reads and writes applies to it.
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

// rate returns how many requests of the class c an access token may send per second. The argument token is the rate limit that is
// configured for the token.
func (c class) rate(token int64) int64 {
	if c == workClass {
		return token
	}
	return max(token, minUpkeepRate)
}

// reserveRate applies a rate limit to one request of the sender s. It returns how long the request must wait, and false if the request
// must be rejected. The parameter rate is the rate limit of the sender's access token. If it is 0, the member's limit per caller
// applies, which rejects requests instead of delaying them. A request is delayed for at most half of the time until its deadline.
// Otherwise it could time out during its execution, with an unknown outcome.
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
