package main

import (
	"context"
	"fmt"
	"os/exec"
	"time"
)

// measureStart compares the duration and the CPU time of 'concord get' and 'etcdctl get'. The CPU
// time is the more reliable result, because other load on the machine affects it much less than the
// duration.
func (s *settings) measureStart(ctx context.Context) ([]string, error) {
	const runs = 50
	etcdctl, err := s.build(ctx, "etcdctl", "go.etcd.io/etcd/etcdctl/v3")
	if err != nil {
		return nil, err
	}
	cpu, took := make([][]float64, 2), make([][]float64, 2)
	concord := s.programs["concord"]
	err = s.withCluster(ctx, "concord", layout{members: 1}, func(ctx context.Context, c *servers) error {
		get := []string{"get", "ready", "--endpoints", c.endpoints[0]}
		for range runs {
			for i, cmd := range []*exec.Cmd{
				exec.CommandContext(ctx, concord, get...), exec.CommandContext(ctx, etcdctl, get...),
			} {
				start := time.Now()
				if out, err := cmd.CombinedOutput(); err != nil {
					return fmt.Errorf("%s: %w: %s", cmd, err, out)
				}
				took[i] = append(took[i], time.Since(start).Seconds()*1000)
				cpu[i] = append(cpu[i], (cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime()).Seconds()*1000)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return []string{
		compareLine("CPU time of `concord get` and `etcdctl get`, in ms", cpu),
		compareLine("duration of `concord get` and `etcdctl get`, in ms", took),
	}, nil
}
