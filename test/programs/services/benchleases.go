//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	leaseClients       = 5000
	instancesPerClient = 10
	leaseServices      = 500
	leaseTTL           = 30 * time.Second
)

// benchLeases measures the CPU time of the members while clients only renew their leases. Each
// client has its own connection and lease, as if it were a separate process. Each member serves a
// third of the clients.
func (t *test) benchLeases(ctx context.Context) error {
	// Run the garbage collector less often. Each collection scans the goroutines of all clients,
	// which delays their renewals on a small machine.
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	began := time.Now()
	clients, registrations := make([]*client.Client, leaseClients), make([]*service.Registration, leaseClients)
	defer func() {
		_ = forEachClient(func(i int) (err error) { // ignore errors: the benchmark is over, and its cluster is discarded
			if registrations[i] != nil {
				err = registrations[i].Close(ctx)
			}
			if clients[i] != nil {
				err = errors.Join(err, clients[i].Close())
			}
			return err
		})
	}()
	if err := forEachClient(func(i int) (err error) {
		if clients[i], err = client.New(client.Config{Endpoints: endpointsFrom(i), Timeout: patience}); err == nil {
			registrations[i], err = registerInstances(ctx, clients[i], i)
		}
		if i > 0 && i%1000 == 0 {
			fmt.Printf("%d clients after %v\n", i, time.Since(began).Round(time.Second))
		}
		return err
	}); err != nil {
		return err
	}
	fmt.Printf("%d clients registered %d instances with a TTL of %v in %v\n",
		leaseClients, leaseClients*instancesPerClient, leaseTTL, time.Since(began).Round(100*time.Millisecond))
	if err := cluster.Pause(ctx, leaseTTL/3); err != nil { // wait until all clients have started to renew their leases
		return err
	}
	return t.measureRenewals(ctx)
}

func forEachClient(f func(i int) error) error {
	var group errgroup.Group
	group.SetLimit(200)
	for i := range leaseClients {
		group.Go(func() error { return f(i) })
	}
	return group.Wait()
}

func registerInstances(ctx context.Context, c *client.Client, i int) (r *service.Registration, err error) {
	for j := 0; j < instancesPerClient && err == nil; j++ {
		in := service.Instance{
			Service: fmt.Sprint("s", (i*instancesPerClient+j)%leaseServices), Address: fmt.Sprintf("10.1.%d.%d", i/250, 1+i%250), Port: instancePort + j,
		}
		if j == 0 {
			r, err = service.Register(ctx, c, in, service.TTL(leaseTTL), service.Logger(slog.New(slog.DiscardHandler)))
		} else {
			err = r.Add(ctx, in)
		}
	}
	return r, err
}

// measureRenewals measures the members' CPU usage for the duration of one TTL. It also checks that
// no lease expires in this time: an expiry would delete keys and thus change the revision.
func (t *test) measureRenewals(ctx context.Context) error {
	all := kv.Range{Key: []byte(service.Prefix), End: kv.Prefix([]byte(service.Prefix)), CountOnly: true}
	first, err := t.Client.Range(ctx, all)
	leader, leaderErr := t.Leader(ctx)
	if err := errors.Join(err, leaderErr); err != nil {
		return err
	}
	percent := make([]float64, memberCount)
	var group errgroup.Group
	for i, m := range t.Members {
		group.Go(func() (err error) {
			percent[i], err = cpuPercent(ctx, m.Process, leaseTTL)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	last, err := t.Client.Range(ctx, all)
	if err == nil && (last.Count != leaseClients*instancesPerClient || last.Revision != first.Revision) {
		err = fmt.Errorf("the registrations changed during the measurement: %d service instances exist, revision %d before and %d after", last.Count, first.Revision, last.Revision)
	}
	if now, leaderErr := t.Leader(ctx); now != leader {
		err = errors.Join(err, leaderErr, errors.New("the leader has changed during the measurement"))
	}
	for i, m := range t.Members {
		fmt.Printf("%s (leader: %t) used %.1f %% of one core during %v\n", m.Name, m == leader, percent[i], leaseTTL)
	}
	return err
}

// cpuPercent waits for the given time, and returns the share of one core that the process has used
// in this time.
func cpuPercent(ctx context.Context, p *cluster.Process, duration time.Duration) (float64, error) {
	began := time.Now()
	before, err := cpuTime(p)
	pauseErr := cluster.Pause(ctx, duration)
	after, afterErr := cpuTime(p)
	return 100 * (after - before).Seconds() / time.Since(began).Seconds(), errors.Join(err, pauseErr, afterErr)
}

// cpuTime returns the sum of the CPU times of running processes.
func cpuTime(processes ...*cluster.Process) (sum time.Duration, _ error) {
	for _, p := range processes {
		var t unix.Timespec
		clock := int32(^p.Cmd.Process.Pid<<3 | 2) // the result of clock_getcpuclockid(3) on Linux
		if err := unix.ClockGettime(clock, &t); err != nil {
			return 0, fmt.Errorf("read CPU time of %s: %w", p.Cmd.Path, err)
		}
		sum += time.Duration(t.Nano())
	}
	return sum, nil
}
