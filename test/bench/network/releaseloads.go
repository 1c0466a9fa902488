package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os/exec"
	"strings"
	"time"
)

// runClient runs a program with the endpoints of the cluster. It returns the standard output, and
// the resources that the members have used meanwhile.
func (c *servers) runClient(ctx context.Context, program, args string) (out []byte, used usage, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, append(strings.Fields(args), "--endpoints", strings.Join(c.endpoints, ","))...)
	if c.certificates != nil {
		cmd.Args = append(cmd.Args, c.certificates.clientFlags()...)
	}
	cmd.Stderr = &stderr
	before, err := c.usage()
	if err != nil {
		return nil, usage{}, err
	}
	if out, err = cmd.Output(); err != nil {
		return nil, usage{}, fmt.Errorf("%s: %w: %s", cmd, err, &stderr)
	}
	after, err := c.usage()
	return out, after.since(before), err
}

// maxRepeats limits how often a round is repeated because etcd has rejected a token.
const maxRepeats = 5

// rejectedNewToken reports whether a client has failed because of a race in etcd: a follower that
// has not yet applied a login rejects its token. The same error from Concord is a failure.
func (c *servers) rejectedNewToken(err error) bool {
	return err != nil && c.name == "etcd" && strings.Contains(err.Error(), "invalid auth token")
}

// etcdTool returns a measurement that runs etcd's tool "benchmark" with args. The parameter
// operations is the number of calls or events in that run. It is used to compute the CPU time per
// operation.
func (s *settings) etcdTool(operations float64, args string) measureRound {
	return func(ctx context.Context, c *servers) (r result, err error) {
		out, used, err := c.runClient(ctx, s.programs["benchmark"], args)
		for repeats := 0; repeats < maxRepeats && c.rejectedNewToken(err); repeats++ {
			log.Print("etcd has rejected the token of a new login; repeating the round")
			out, used, err = c.runClient(ctx, s.programs["benchmark"], args)
		}
		if err != nil {
			return r, err
		}
		r = used.per(operations)
		// Look for errors in the output, because the benchmark tool exits with 0 even if calls have
		// failed. Use the last rate that it prints. In a watch benchmark, that is the rate of
		// events.
		parts := strings.Split(string(out), "Requests/sec:")
		if _, err := fmt.Sscan(parts[len(parts)-1], &r.rate); err != nil || strings.Contains(string(out), "Error distribution") {
			return r, fmt.Errorf("benchmark %s has failed: %s", args, out)
		}
		return r, nil
	}
}

// benchCommand returns a benchmark that runs 'concord bench'. It uses the members' binary, so that
// the client and the servers have the same version.
func (s *settings) benchCommand(op string, callers int) measureRound {
	return func(ctx context.Context, c *servers) (result, error) {
		args := fmt.Sprintf("bench %s --clients %d --keys %d --connections %d --duration %v -o json",
			op, callers, callers, len(c.endpoints), s.duration)
		out, used, err := c.runClient(ctx, c.program, args)
		if err != nil {
			return result{}, err
		}
		var report struct {
			Operations [1]struct {
				Clusters [1]struct {
					Calls float64
					Rate  float64 `json:"calls_per_second"`
					P50   float64 `json:"p50_ms"`
					P99   float64 `json:"p99_ms"`
				}
			}
		}
		err = json.Unmarshal(out, &report)
		reported := report.Operations[0].Clusters[0]
		r := used.per(reported.Calls)
		r.rate = reported.Rate
		r.p50 = time.Duration(reported.P50 * float64(time.Millisecond))
		r.p99 = time.Duration(reported.P99 * float64(time.Millisecond))
		return r, err
	}
}
