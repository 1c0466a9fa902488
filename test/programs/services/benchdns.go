//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	benchServices  = 100
	benchInstances = 3 // per service
	benchRounds    = 3
	benchSeconds   = "2" // per round, server and record type
	// targetRatio is the required ratio of Concord's DNS queries per second to those of CoreDNS.
	targetRatio = 3
	etcdAddr    = "127.0.0.1:12379"
)

// benchCorefile configures two CoreDNS servers, one without a cache and one with a cache. Concord
// does not have to beat the caching server, whose answers can be 30 seconds out of date.
const benchCorefile = `concord:1053 {
    etcd {
        endpoint http://` + etcdAddr + `
    }
}
concord:1054 {
    cache 30
    etcd {
        endpoint http://` + etcdAddr + `
    }
}
`

// dnsServer is a DNS server under test. Its CPU time is the sum over all processes that take part
// in answering a query.
type dnsServer struct {
	name, addr string
	processes  []*cluster.Process
}

// benchDNS measures one member and CoreDNS alternately with dnsperf. Both servers have the same
// records.
func (t *test) benchDNS(ctx context.Context) error {
	servers, err := t.startDNSServers(ctx)
	if err != nil {
		return err
	}
	fmt.Printf("%d services with %d instances each; median of %d rounds of %s s with 100 concurrent UDP queries\n",
		benchServices, benchInstances, benchRounds, benchSeconds)
	fmt.Printf("%-4s %-28s %10s %18s %9s\n", "type", "server", "queries/s", "CPU time per query", "relative")
	for _, recordType := range []string{"A", "SRV"} {
		var queries string
		for i := range benchServices {
			queries += fmt.Sprintf("s%d.service.concord %s\n", i, recordType)
		}
		file := filepath.Join(t.dir, "queries")
		if err := writeFiles(map[string]string{file: queries}); err != nil {
			return err
		}
		rates, costs := make([][]float64, len(servers)), make([][]float64, len(servers))
		for range benchRounds {
			for i, s := range servers {
				rate, cost, err := s.measure(file)
				if err != nil {
					return fmt.Errorf("measure %s: %w", s.name, err)
				}
				rates[i], costs[i] = append(rates[i], rate), append(costs[i], cost)
			}
		}
		for i, s := range servers {
			fmt.Printf("%-4s %-28s %10.0f %15.1f µs %9.1f\n", recordType, s.name, median(rates[i]), median(costs[i])*1e6, median(rates[i])/median(rates[1]))
		}
		if ratio := median(rates[0]) / median(rates[1]); ratio < targetRatio {
			err = errors.Join(err, fmt.Errorf("for %s queries, Concord is %.1f times as fast as CoreDNS, want at least %d times", recordType, ratio, targetRatio))
		}
	}
	return err
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// startDNSServers starts etcd and CoreDNS. It returns the three DNS servers to compare: a Concord
// member, CoreDNS, and CoreDNS with a cache. CoreDNS reads from an etcd cluster with only one
// member, so its reads need no messages between members.
func (t *test) startDNSServers(ctx context.Context) ([]dnsServer, error) {
	corefile := filepath.Join(t.dir, "Corefile")
	etcd, err := t.start("etcd", "etcd", "--data-dir", filepath.Join(t.dir, "etcd"),
		"--listen-client-urls", "http://"+etcdAddr, "--advertise-client-urls", "http://"+etcdAddr, "--listen-peer-urls", "http://127.0.0.1:12380")
	if err := errors.Join(err, writeFiles(map[string]string{corefile: benchCorefile})); err != nil {
		return nil, err
	}
	last, err := t.writeBenchRecords(ctx)
	if err != nil {
		return nil, err
	}
	coreDNS, err := t.start("coredns", "coredns", "-conf", corefile)
	if err != nil {
		return nil, err
	}
	servers := []dnsServer{
		{"Concord", memberAddrs(dnsPort)[0], []*cluster.Process{t.Members[0].Process}},
		{"CoreDNS on etcd", "127.0.0.1:1053", []*cluster.Process{coreDNS, etcd}},
		{"CoreDNS on etcd, with cache", "127.0.0.1:1054", []*cluster.Process{coreDNS, etcd}},
	}
	for _, s := range servers {
		if err := cluster.Retry(ctx, patience, func(ctx context.Context) error {
			got, err := query(ctx, s.addr, fmt.Sprint("s", benchServices-1))
			if err == nil && !slices.Equal(got.addrs, last) {
				err = fmt.Errorf("%s returned %v, want %v", s.name, got.addrs, last)
			}
			return err
		}); err != nil {
			return nil, err
		}
	}
	return servers, nil
}

// writeBenchRecords registers services in Concord and etcd. It returns the last service's
// addresses.
func (t *test) writeBenchRecords(ctx context.Context) (addrs []string, _ error) {
	etcd, err := client.New(client.Config{Endpoints: []string{etcdAddr}, Timeout: patience})
	if err != nil {
		return nil, err
	}
	defer etcd.Close()
	for i := range benchServices {
		addrs = nil
		for j := range benchInstances {
			in := service.Instance{Service: fmt.Sprint("s", i), Address: fmt.Sprintf("10.1.%d.%d", i, j+1), Port: instancePort}
			addrs = append(addrs, in.Address)
			_, err := service.Put(ctx, t.Client, in, time.Hour)
			_, etcdErr := kv.Put(ctx, etcd, fmt.Sprintf("/skydns/concord/service/%s/i%d", in.Service, j), fmt.Sprintf(`{"host":%q,"port":%d}`, in.Address, in.Port))
			if err := errors.Join(err, etcdErr); err != nil {
				return nil, err
			}
		}
	}
	return addrs, nil
}

var dnsperfResult = regexp.MustCompile(`(?s)Response codes: +NOERROR (\d+) \(100\.00%\)\n.*Queries per second: +([\d.]+)`)

// measure returns the queries per second, and the CPU time of the server in seconds per query.
func (s dnsServer) measure(queries string) (rate, cost float64, _ error) {
	host, port, _ := net.SplitHostPort(s.addr)
	before, err := cpuTime(s.processes...)
	// Send from a loopback address, because Concord limits the query rate of other addresses.
	out, runErr := cluster.Run("dnsperf", "-a", "127.0.0.1", "-s", host, "-p", port, "-d", queries, "-l", benchSeconds, "-c", "4", "-q", "100")
	after, afterErr := cpuTime(s.processes...)
	if err := errors.Join(err, runErr, afterErr); err != nil {
		return 0, 0, err
	}
	match := dnsperfResult.FindStringSubmatch(out)
	if match == nil {
		return 0, 0, fmt.Errorf("not all responses have the code NOERROR:\n%s", out)
	}
	count, _ := strconv.ParseFloat(match[1], 64) // the pattern accepts only digits
	rate, err = strconv.ParseFloat(match[2], 64)
	return rate, (after - before).Seconds() / count, err
}
