package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/internal/cli/bench"
)

// pacedLoad describes a load with a fixed request rate. Each client sends one request in each
// pacedPeriod, even if its previous request has no response yet.
type pacedLoad struct {
	clients int
	// prepare creates the data and the connections of the clients. The connections end with ctx.
	prepare    func(ctx context.Context, c *servers, clients int) (pacedCall, error)
	killLeader bool // in the middle of each round
}

// pacedCall makes the call of one client.
type pacedCall func(ctx context.Context, client int) error

const (
	pacedPeriod  = 10 * time.Second
	pacedRound   = 5 * time.Second
	pacedTimeout = 5 * time.Second // of a call
)

// pacedLoads contains the benchmarks that send requests at a fixed rate, by name.
var pacedLoads = map[string]pacedLoad{
	"renewals":            {clients: 5000, prepare: prepareRenewals},
	"heartbeats":          {clients: 10_000, prepare: prepareHeartbeats},
	"heartbeats-100k":     {clients: 100_000, prepare: prepareHeartbeats},
	"heartbeats-150k":     {clients: 150_000, prepare: prepareHeartbeats},
	"heartbeats-200k":     {clients: 200_000, prepare: prepareHeartbeats},
	"heartbeats-failover": {clients: 10_000, prepare: prepareHeartbeats, killLeader: true},
}

// pacedResult is the result of one round of a pacedLoad.
type pacedResult struct {
	result
	// The field busy is the CPU usage of all members together, and leaderBusy is the CPU usage of
	// the leader. Both are in percent of one core.
	busy, leaderBusy float64
	// The field failed counts the requests whose first attempt failed. Each of them is retried
	// once, and failedAgain counts the retries that also failed.
	failed, failedAgain int64
}

// measurePaced runs the benchmark op, which sends requests at a fixed rate, on a new cluster of
// each store. Only one cluster exists at a time. A cluster that waited for its turn would receive
// no renewals, so its leases would expire.
func (s *settings) measurePaced(ctx context.Context, stores []string, op string) (results [][]pacedResult, err error) {
	for _, name := range stores {
		err := s.withCluster(ctx, name, func(ctx context.Context, c *servers) error {
			rounds, err := pacedLoads[op].measure(ctx, c, min(s.rounds, 3))
			results = append(results, rounds)
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %s: %w", name, op, err)
		}
	}
	return results, nil
}

func (l pacedLoad) measure(ctx context.Context, c *servers, rounds int) (results []pacedResult, err error) {
	do, err := l.prepare(ctx, c, l.clients)
	if err != nil {
		return nil, err
	}
	calls := l.clients * int(pacedRound) / int(pacedPeriod)
	l.run(ctx, do, 0, pacedRound/2) // warm-up
	for round := range rounds {
		r, err := l.measureRound(ctx, c, do, calls/2+round*calls)
		if err != nil {
			return nil, err
		}
		results = append(results, r)
	}
	return results, nil
}

func (l pacedLoad) measureRound(ctx context.Context, c *servers, do pacedCall, first int) (r pacedResult, err error) {
	leader := c.leader(ctx)
	if leader < 0 {
		return r, errors.New("no leader")
	}
	before, err := c.memberCPU()
	if err != nil {
		return r, err
	}
	if l.killLeader {
		defer time.AfterFunc(pacedRound/2, c.processes[leader].Kill).Stop()
	}
	m, failed, failedAgain := l.run(ctx, do, first, pacedRound)
	after, err := c.memberCPU()
	if err != nil {
		return r, err
	}
	for i := range after {
		m.cpu += after[i] - before[i]
	}
	percent := 100 / m.Elapsed.Seconds()
	r = pacedResult{m.result(), m.cpu.Seconds() * percent, (after[leader] - before[leader]).Seconds() * percent, failed, failedAgain}
	if l.killLeader {
		c.processes[leader].Kill() // waits for the end of the process
		if err := c.launch(leader); err != nil {
			return r, err
		}
		return r, c.ready(ctx)
	}
	return r, nil
}

// run sends requests at a fixed rate. The clients take turns, and the argument first is the index
// of the client that begins. Each latency is measured from the scheduled start of the request.
func (l pacedLoad) run(ctx context.Context, do pacedCall, first int, d time.Duration) (m measurement, failed, failedAgain int64) {
	var failures [2]atomic.Int64
	load := bench.Load{Clients: math.MaxInt, Rate: float64(l.clients) / pacedPeriod.Seconds(), Duration: d}
	m.Result, _ = load.Run(ctx, func(ctx context.Context, _ int, n int64) error { // no call returns an error
		for try := range failures {
			ctx, cancel := context.WithTimeout(ctx, pacedTimeout)
			err := do(ctx, (first+int(n))%l.clients)
			cancel()
			if err == nil {
				break
			}
			failures[try].Add(1)
		}
		return nil
	})
	return m, failures[0].Load(), failures[1].Load()
}

// formatPaced summarizes the benchmark rounds in one line: the median CPU usage and latencies, and the total number of failed requests.
func formatPaced(rounds []pacedResult) string {
	var failed, again int64
	for _, r := range rounds {
		failed, again = failed+r.failed, again+r.failedAgain
	}
	return fmt.Sprintf("CPU %.1f %% (leader %.1f %%), p50 %.1f ms, p99 %.1f ms, %d failed (%d twice)",
		median(rounds, func(r pacedResult) float64 { return r.busy }), median(rounds, func(r pacedResult) float64 { return r.leaderBusy }),
		median(rounds, func(r pacedResult) float64 { return r.p50.Seconds() * 1000 }),
		median(rounds, func(r pacedResult) float64 { return r.p99.Seconds() * 1000 }), failed, again)
}

// dialMany opens n connections, distributed over the members. The connections end with ctx.
func dialMany(ctx context.Context, c *servers, n int) ([]*grpc.ClientConn, error) {
	conns := make([]*grpc.ClientConn, n)
	return conns, forEach(n, func(i int) (err error) {
		_, addr, _ := strings.Cut(c.endpoints[i%len(c.endpoints)], "://")
		if conns[i], err = grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials())); err != nil {
			return err
		}
		context.AfterFunc(ctx, func() { _ = conns[i].Close() })
		_, err = pb.NewKVClient(conns[i]).Range(ctx, &pb.RangeRequest{Key: []byte("ready")}, grpc.WaitForReady(true))
		return err
	})
}

// prepareRenewals gives each client a connection, and a lease of 30 s with 10 keys. A call renews the lease in the
// same way as Concord's Go client.
func prepareRenewals(ctx context.Context, c *servers, clients int) (pacedCall, error) {
	conns, err := dialMany(ctx, c, clients)
	if err != nil {
		return nil, err
	}
	ids, value := make([]clientv3.LeaseID, clients), strings.Repeat("v", 256)
	err = forEach(clients, func(i int) error {
		client := c.conns[i%len(c.conns)]
		lease, err := client.Grant(ctx, 30)
		if err != nil {
			return err
		}
		ids[i] = lease.ID
		var puts []clientv3.Op
		for k := range 10 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("service/%d/%d", i, k), value, clientv3.WithLease(lease.ID)))
		}
		_, err = client.Txn(ctx).Then(puts...).Commit()
		return err
	})
	return func(ctx context.Context, i int) error {
		var res pb.LeaseKeepAliveResponse
		err := conns[i].Invoke(ctx, pb.Lease_LeaseKeepAlive_FullMethodName, &pb.LeaseKeepAliveRequest{ID: int64(ids[i])}, &res)
		if err == nil && res.TTL <= 0 {
			return errors.New("the lease has expired")
		}
		return err
	}, err
}

// prepareHeartbeats simulates three Kubernetes API servers that watch all node Lease objects. The
// returned function updates the Lease object of one node if its revision is unchanged.
func prepareHeartbeats(ctx context.Context, c *servers, nodes int) (pacedCall, error) {
	const prefix = "/registry/leases/kube-node-lease/"
	revisions, value := make([]atomic.Int64, nodes), strings.Repeat("v", 450)
	key := func(node int) string { return fmt.Sprintf("%snode-%06d", prefix, node) }
	for keys := range slices.Chunk(indices(nodes), 100) {
		var puts []clientv3.Op
		for _, node := range keys {
			puts = append(puts, clientv3.OpPut(key(node), value))
		}
		res, err := c.conns[0].Txn(ctx).Then(puts...).Commit()
		if err != nil {
			return nil, err
		}
		for _, node := range keys {
			revisions[node].Store(res.Header.Revision)
		}
	}
	var servers [3]pb.KVClient
	for i := range servers {
		client, err := clientv3.New(clientv3.Config{Endpoints: c.endpoints, Context: ctx, Logger: zap.NewNop()})
		if err != nil {
			return nil, err
		}
		servers[i] = pb.NewKVClient(client.ActiveConnection())
		go func() {
			defer client.Close()
			for ctx.Err() == nil {
				discardEvents(ctx, client.ActiveConnection(), prefix)
			}
		}()
	}
	data := []byte(value)
	return func(ctx context.Context, node int) error {
		request := updateRequest([]byte(key(node)), data, revisions[node].Load())
		res, err := servers[node%len(servers)].Txn(ctx, request, grpc.WaitForReady(true))
		switch {
		case err != nil:
			return err
		case res.Succeeded:
			revisions[node].Store(res.Header.Revision)
		default: // an earlier call returned an error, but was executed
			revisions[node].Store(res.Responses[0].GetResponseRange().Kvs[0].ModRevision)
		}
		return nil
	}, nil
}

// updateRequest returns the transaction with which Kubernetes updates an object. The transaction
// builder of etcd's client sends the same request, but needs more CPU time.
func updateRequest(key, value []byte, revision int64) *pb.TxnRequest {
	return &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}},
		Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}},
	}
}

// discardEvents watches a prefix until the stream fails. It does not decode the events, because the clients share the
// CPU cores with the servers.
func discardEvents(ctx context.Context, conn *grpc.ClientConn, prefix string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := openRawWatch(ctx, conn, grpc.WaitForReady(true))
	if err == nil {
		create := &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix)), PrevKv: true}
		err = stream.SendMsg(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	}
	for data := []byte(nil); err == nil; {
		err = stream.RecvMsg(&data)
	}
}
