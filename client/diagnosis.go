package client

import (
	"context"
	"math"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// Diagnose returns the problems of the cluster. It requires the [kv.ReadTelemetry] right, and works
// without a quorum. One member collects the data from all others, so Diagnose prefers the member
// that can reach the most peers.
func (c *Client) Diagnose(ctx context.Context, r kv.DiagnosisRequest) (kv.Diagnosis, error) {
	query := url.Values{"keys": {strconv.FormatBool(r.Keys)}, "files": {strconv.FormatBool(r.Files)}}
	if r.Since > 0 {
		query.Set("since", r.Since.String())
	}
	if best := c.bestInformed(ctx); best != nil {
		c.current.Store(best)
	}
	d, err := sendTo(ctx, c, &wire.GetDiagnosis, "", query, wire.None{})
	return d, sinceVersion(err, "0.4.0")
}

// bestInformed returns the endpoint whose member is best placed to diagnose the cluster. If the
// cluster serves requests, this is the leader. Otherwise it is the member that reaches the most
// other members. The result is nil if the client has only one endpoint, or if no endpoint responds.
func (c *Client) bestInformed(ctx context.Context) (best *endpoint) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	all := c.endpoints()
	if len(all) < 2 {
		return nil
	}
	scores := make([]int, len(all))
	var group sync.WaitGroup
	for i, e := range all {
		group.Go(func() {
			atEndpoint := context.WithValue(ctx, onlyEndpoint{client: c}, e)
			s, _ := send(atEndpoint, c, &wire.GetStatus, wire.None{}) // after an error, the score is 0
			scores[i] = len(slices.DeleteFunc(s.Members, func(m wire.MemberStatus) bool { return !m.Answered }))
			isWorkingLeader := s.Health.Serving && s.Asked == s.Leader
			if isWorkingLeader {
				scores[i] = math.MaxInt
				cancel()
			}
		})
	}
	group.Wait()
	if most := slices.Max(scores); most > 0 {
		best = all[slices.Index(scores, most)]
	}
	return best
}
