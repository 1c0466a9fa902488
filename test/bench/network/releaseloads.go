package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

// runClient runs a program with the endpoints of the cluster. It returns the standard output, and the
// CPU time of the members in microseconds.
func (c *servers) runClient(ctx context.Context, program, args string) (out []byte, cpu float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	var log strings.Builder
	cmd := exec.CommandContext(ctx, program, append(strings.Fields(args), "--endpoints", strings.Join(c.endpoints, ","))...)
	cmd.Stderr = &log
	before, err := c.cpu()
	if err != nil {
		return nil, 0, err
	}
	if out, err = cmd.Output(); err != nil {
		return nil, 0, fmt.Errorf("%s: %w: %s", cmd, err, &log)
	}
	after, err := c.cpu()
	return out, (after - before).Seconds() * 1e6, err
}

// etcdTool returns a measurement that runs etcd's tool "benchmark" with args. The parameter operations is the number of calls or events
// in that run. It is used to compute the CPU time per operation.
func (s *settings) etcdTool(operations float64, args string) measureRound {
	return func(ctx context.Context, c *servers) (r result, err error) {
		out, cpu, err := c.runClient(ctx, s.programs["benchmark"], args)
		if err != nil {
			return r, err
		}
		// Look for errors in the output, because the benchmark tool exits with 0 even if calls have failed. Use the last rate that it
		// prints. In a watch benchmark, that is the rate of events.
		parts := strings.Split(string(out), "Requests/sec:")
		if _, err := fmt.Sscan(parts[len(parts)-1], &r.rate); err != nil || strings.Contains(string(out), "Error distribution") {
			return r, fmt.Errorf("benchmark %s has failed: %s", args, out)
		}
		r.cpu = cpu / operations
		return r, nil
	}
}

// benchCommand runs 'concord bench' with the same binary as the members, so that each version uses its own Go client.
func (s *settings) benchCommand(op string) measureRound {
	return func(ctx context.Context, c *servers) (result, error) {
		args := fmt.Sprintf("bench %s --clients 1000 --keys 1000 --connections %d --duration %v -o json", op, len(c.endpoints), s.duration)
		out, cpu, err := c.runClient(ctx, c.program, args)
		if err != nil {
			return result{}, err
		}
		var report struct {
			Operations [1]struct {
				Clusters [1]struct {
					Calls float64
					Rate  float64 `json:"calls_per_second"`
					P50   float64 `json:"p50_ms"`
				}
			}
		}
		err = json.Unmarshal(out, &report)
		r := report.Operations[0].Clusters[0]
		return result{rate: r.Rate, cpu: cpu / r.Calls, p50: time.Duration(r.P50 * float64(time.Millisecond))}, err
	}
}

// goClient calls op from 1,000 goroutines of this process, with one connection per member.
func (s *settings) goClient(op string) measureRound {
	return func(ctx context.Context, c *servers) (result, error) {
		m, err := s.measure(ctx, c, op, load{1000, len(c.endpoints)}, s.duration)
		if err != nil {
			return result{}, err
		}
		return m.result(), nil
	}
}

func (s *settings) steadyEvents(ctx context.Context, c *servers) (result, error) {
	once := *s
	once.rounds = 1
	results, err := once.measureFanout(ctx, []*servers{c}, "fanout-steady")
	if err != nil {
		return result{}, err
	}
	return results[0][0], nil
}
