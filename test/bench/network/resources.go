package main

import (
	"context"
	"debug/buildinfo"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// peerStores contains the names of the key-value stores that the benchmark compares if the flag -peers is set.
var peerStores = []string{"concord", "etcd"}

// compareLine formats a row for the table that compares resource usage. values[i][j] is the result
// of store i in round j.
func compareLine(name string, values [][]float64) string {
	ratios := make([]float64, len(values[0]))
	for i := range ratios {
		ratios[i] = values[0][i] / values[1][i]
	}
	slices.Sort(values[0])
	slices.Sort(values[1])
	middle := len(ratios) / 2
	return fmt.Sprintf("| %s | %.2f | %.2f | %s |", name, values[0][middle], values[1][middle], shortRatio(ratios))
}

// idleCPU measures the CPU usage of idle clusters, in percent of one core.
func idleCPU(rounds int, duration time.Duration, clusters ...*servers) (used [][]float64, err error) {
	used = make([][]float64, len(clusters))
	for range rounds {
		before := make([]time.Duration, len(clusters))
		for i, c := range clusters {
			if before[i], err = c.cpu(); err != nil {
				return nil, err
			}
		}
		time.Sleep(duration)
		for i, c := range clusters {
			after, err := c.cpu()
			if err != nil {
				return nil, err
			}
			used[i] = append(used[i], 100*(after-before[i]).Seconds()/duration.Seconds())
		}
	}
	return used, nil
}

// compareEach runs a measurement on a new cluster of each store and returns a Markdown table row.
func (s *settings) compareEach(ctx context.Context, name string, members int, measure func(context.Context, *servers) ([]float64, error)) ([]string, error) {
	own := *s
	own.members = members
	var values [][]float64
	for _, store := range peerStores {
		err := own.withCluster(ctx, store, func(ctx context.Context, c *servers) error {
			rounds, err := measure(ctx, c)
			values = append(values, rounds)
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %s: %w", store, name, err)
		}
	}
	return []string{compareLine(name, values)}, nil
}

// settleTime is the time between the end of a load and a measurement of an idle cluster.
const settleTime = 20 * time.Second

// measureMemory compares the resident memory of one member after clients have written a number of keys.
func (s *settings) measureMemory(ctx context.Context, keys int) ([]string, error) {
	name := fmt.Sprintf("resident memory %v after %d puts of new keys, in MiB", settleTime, keys)
	return s.compareEach(ctx, name, 1, func(ctx context.Context, c *servers) ([]float64, error) {
		if err := s.fill(ctx, c, keys); err != nil {
			return nil, err
		}
		time.Sleep(settleTime)
		resident, err := c.memory("VmRSS")
		return []float64{resident}, err
	})
}

// measureIdleClients compares the CPU time of clusters with many connections, leases and watches, but without requests.
func (s *settings) measureIdleClients(ctx context.Context, members int) ([]string, error) {
	const connections, perConnection = 10_000, 10
	name := fmt.Sprintf("CPU time with 10,000 connections, 100,000 leases and 100,000 watches without requests, %d member(s), in %% of a core", members)
	return s.compareEach(ctx, name, members, func(ctx context.Context, c *servers) ([]float64, error) {
		conns, err := dialMany(ctx, c, connections)
		if err != nil {
			return nil, err
		}
		err = forEach(connections, func(i int) error {
			stream, err := pb.NewWatchClient(conns[i]).Watch(ctx)
			for k := 0; k < perConnection && err == nil; k++ {
				create := &pb.WatchCreateRequest{Key: fmt.Appendf(nil, "idle/%d/%d", i, k)}
				if err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err == nil {
					_, err = stream.Recv()
				}
				if err == nil {
					_, err = c.conns[i%len(c.conns)].Grant(ctx, 3600)
				}
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		time.Sleep(settleTime)
		used, err := idleCPU(3, 20*time.Second, c)
		if err != nil {
			return nil, err
		}
		return used[0], nil
	})
}

// build builds a package without debug information, and returns the path of the program.
func (s *settings) build(ctx context.Context, name, pkg string) (string, error) {
	program := filepath.Join(s.dir, name)
	return program, cluster.Build(ctx, ".", pkg, program, "-ldflags=-s -w")
}

// measureEmbedded builds two minimal programs, one that embeds Concord and one that embeds etcd. It compares their size and resource
// use.
func (s *settings) measureEmbedded(ctx context.Context) ([]string, error) {
	var sizes, modules [][]float64
	var running []*servers
	for _, store := range peerStores {
		program, err := s.build(ctx, "minimal-"+store, "./minimal/"+store)
		if err != nil {
			return nil, err
		}
		file, err := os.Stat(program)
		if err != nil {
			return nil, err
		}
		info, err := buildinfo.ReadFile(program)
		if err != nil {
			return nil, err
		}
		sizes, modules = append(sizes, []float64{float64(file.Size()) / 1e6}), append(modules, []float64{float64(len(info.Deps))})
		p, err := startMinimal(program)
		c := &servers{processes: []*cluster.Process{p}}
		defer c.stop()
		if err != nil {
			return nil, fmt.Errorf("start %s: %w", program, err)
		}
		running = append(running, c)
	}
	used, err := idleCPU(3, 5*time.Second, running...)
	if err != nil {
		return nil, err
	}
	return []string{
		compareLine("embedding program: CPU time without load, in % of a core", used),
		compareLine("embedding program: size in MB, without debug information", sizes), compareLine("embedding program: modules", modules),
	}, nil
}

// startMinimal starts one of the test programs in the directory "minimal", and waits until the program's store is ready.
func startMinimal(program string) (*cluster.Process, error) {
	cmd := exec.Command(program, program+"-data")
	cmd.Stderr = os.Stderr
	if _, err := cmd.StdinPipe(); err != nil { // the program runs while the pipe is open
		return nil, err
	}
	p, err := cluster.Start(cmd, "")
	if err == nil {
		_, err = p.WaitFor(regexp.MustCompile(`\n`))
	}
	return p, err
}

// measureStart compares the duration and the CPU time of 'concord get' and 'etcdctl get'. The CPU
// time is the more reliable result, because other load on the machine affects it much less than the
// duration.
func (s *settings) measureStart(ctx context.Context) ([]string, error) {
	const runs = 50
	etcdctl, err := s.build(ctx, "etcdctl", "go.etcd.io/etcd/etcdctl/v3")
	if err != nil {
		return nil, err
	}
	own := *s
	own.members = 1
	cpu, took := make([][]float64, 2), make([][]float64, 2)
	concord := strings.Split(s.programs["concord"], ",")[0]
	err = own.withCluster(ctx, "concord", func(ctx context.Context, c *servers) error {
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
