//go:build netns

package crowds

import (
	"context"
	"fmt"
	"os/exec"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	// callTimeout is the time after which a client of an overload gives up a call, and repeats it.
	callTimeout = 2 * time.Second
	// fewClients is enough clients to keep a member busy. Writes need moreCallers to fill their
	// batches.
	fewClients, moreCallers = 16, 64
	leaseTTL                = 5 * time.Second
	renewingClients         = 4
	// sharedTTL is the TTL of the leases on the overloaded connections. Their renewals wait behind
	// the calls of their own client, in its process and in the socket.
	sharedTTL = coord.DefaultTTL
	// maxCallers is what this process can run. With twice as many, it no longer reads its sockets
	// in time, and the member receives too few calls to be overloaded.
	maxCallers = 24_000
)

// TestOverload offers a member three times the calls that it can serve, up to maxCallers.
// The clients share the machine with it, so the cheaper a call is, the more CPU time goes into
// refusals. The test needs a quiet machine, so its build tag keeps it out of the long tests.
func TestOverload(t *testing.T) {
	all := products(t)
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // each collection scans the stacks of all callers
	for _, load := range []struct {
		prepare func(*server)
		call    call
		// collapse is the share of the best throughput at which the test fails.
		collapse float64
	}{
		{filled(1000, 1000), named("lists", lists("k/", 1e6)[0]), 0.25},
		{filled(20_000, 10), overGRPC("searches", pb.KV_Range_FullMethodName, &pb.RangeRequest{
			Key: []byte("k/"), RangeEnd: []byte("k0"), Limit: 1, SortTarget: pb.RangeRequest_MOD, SortOrder: pb.RangeRequest_DESCEND,
		}, new(pb.RangeResponse), 10), 0.1},
		{filled(0, 0), transactions(128), 0.1},
		{filled(0, 0), named("writes", puts(4000)[0]), 0},
	} {
		for _, p := range all {
			t.Run(load.call.name+"/"+p.name, func(t *testing.T) {
				s := p.start(t, 3, 0)
				s.leadFirst()
				load.prepare(s)
				s.overload(load.call, load.collapse, all[0].program)
			})
		}
	}
}

// TestBurstThatDoesNotFit checks that a member refuses puts, and closes no connection. It needs a
// quiet machine too: a member that cannot send its refusals in time must close connections.
func TestBurstThatDoesNotFit(t *testing.T) {
	const conns, callersPerConn, rounds = 20, 20, 10
	concord := products(t)[0]
	concord.memory = 128 << 20
	s := concord.start(t, 1, 0)
	put := puts(200_000)[0]
	var running sync.WaitGroup
	var failed failures
	for range conns {
		c := s.newClient(nil)
		for range callersPerConn {
			running.Go(func() {
				for range rounds {
					// Old values can also fill the member, which has the same code.
					if err := put.send(t.Context(), c); status.Code(err) != codes.ResourceExhausted {
						failed.add(put.name, err)
					}
				}
			})
		}
	}
	running.Wait()
	failed.report(s)
}

// transactions returns a call that writes n small keys.
func transactions(n int) call {
	txn := new(pb.TxnRequest)
	for i := range n {
		txn.Success = append(txn.Success, putOp(fmt.Sprint("k/", i), []byte("value")))
	}
	return overGRPC("transactions", pb.KV_Txn_FullMethodName, txn, new(pb.TxnResponse), 1)
}

func named(name string, c call) call {
	c.name = name
	return c
}

func (s *server) status() *pb.StatusResponse {
	response, err := pb.NewMaintenanceClient(s.admin.grpc()).Status(s.t.Context(), new(pb.StatusRequest))
	s.must(err)
	return response
}

// leadFirst makes the member that the clients use the leader.
func (s *server) leadFirst() {
	// Only the leader accepts the request, so it is sent to each member.
	for i := 0; s.status().Leader != s.status().Header.MemberId; i++ {
		if i == 100 {
			s.t.Fatal("the first member does not become the leader")
		}
		conn := s.newClient(nil).connect(s.Members[i%len(s.Members)].ClientAddr)
		_, _ = pb.NewMaintenanceClient(conn).MoveLeader(s.t.Context(), &pb.MoveLeaderRequest{TargetID: s.status().Header.MemberId})
	}
}

func (s *server) overload(c call, collapse float64, concord string) {
	usual, long := 2*time.Second, 3*callTimeout
	if *full {
		usual, long = 5*time.Second, 15*callTimeout
	}
	clients := make([]*client, fewClients)
	for i := range clients {
		clients[i] = s.newClient(nil)
	}
	term := s.status().RaftTerm
	stopRenewing := s.renewLeases(clients)
	checkLeases := s.startRenewers(concord)
	before := offer(s.t.Context(), clients, c, fewClients, 0, usual)
	best := max(before.rate, offer(s.t.Context(), clients, c, moreCallers, 0, usual).rate)
	// Each of these callers sends at least one call per callTimeout.
	callers := min(int(3*best*callTimeout.Seconds()), maxCallers)
	stopBystander := s.startBystander()
	during := offer(s.t.Context(), clients, c, callers, callTimeout, long)
	stopBystander()
	// The member must first read the abandoned calls that are still on their way.
	after := offer(s.t.Context(), clients, c, fewClients, leaseTTL, usual)
	checkLeases()
	stopRenewing().report(s)

	best = max(best, after.rate)
	s.t.Logf("best %.0f/s; with %d callers %.0f/s (%.0f %%); median latency %v before, %v after; peak memory %d MiB",
		best, callers, during.rate, 100*during.rate/best, before.median, after.median, s.checkMemory())
	if now := s.status().RaftTerm; now != term {
		s.fault("the term has changed from %d to %d", term, now)
	}
	s.checkConnections(clients)
	if during.failed == 0 {
		s.fault("all calls have succeeded, so %d callers are no overload", callers)
	}
	// The throughput depends on the other load of the machine, so only a collapse fails the test.
	if during.rate <= best*collapse {
		s.fault("the throughput has collapsed")
	}
	if after.rate == 0 || after.median > 5*before.median {
		s.fault("the latency has not returned to normal")
	}
}

type throughput struct {
	rate   float64 // successful calls per second
	median time.Duration
	failed int64 // calls that were refused or too slow
}

// offer lets callers repeat a call without a pause, on the connections of the clients. The callers
// start during warmUp, and the measurement lasts for the duration d after it.
func offer(ctx context.Context, clients []*client, c call, callers int, warmUp, d time.Duration) throughput {
	from := time.Now().Add(warmUp)
	ctx, cancel := context.WithTimeout(ctx, warmUp+d)
	defer cancel()
	var running sync.WaitGroup
	var mu sync.Mutex
	var latencies []time.Duration
	var failed atomic.Int64
	for i := range callers {
		running.Go(func() {
			time.Sleep(warmUp * time.Duration(i) / time.Duration(callers)) // or all would give up together
			for ctx.Err() == nil {
				began := time.Now()
				attempt, cancel := context.WithTimeout(ctx, callTimeout)
				err := c.send(attempt, clients[i%len(clients)])
				cancel()
				if err != nil && ctx.Err() == nil {
					failed.Add(1)
				}
				if err == nil && time.Now().After(from) {
					mu.Lock()
					latencies = append(latencies, time.Since(began))
					mu.Unlock()
				}
			}
		})
	}
	running.Wait()
	if len(latencies) == 0 {
		return throughput{failed: failed.Load()}
	}
	slices.Sort(latencies)
	median := latencies[len(latencies)/2].Round(100 * time.Microsecond)
	return throughput{rate: float64(len(latencies)) / d.Seconds(), median: median, failed: failed.Load()}
}

// startRenewers starts programs that each renew a lease. Unlike goroutines of the test, they do
// not wait for the CPU behind all callers. check stops them, and checks the leases.
func (s *server) startRenewers(concord string) (check func()) {
	leases, home := pb.NewLeaseClient(s.admin.grpc()), s.t.TempDir()
	renewers := map[int64]*cluster.Process{}
	for range renewingClients {
		lease, err := leases.LeaseGrant(s.t.Context(), &pb.LeaseGrantRequest{TTL: int64(leaseTTL.Seconds())})
		s.must(err)
		cmd := exec.Command(concord, "lease", "keep-alive", fmt.Sprintf("%x", lease.ID), "--endpoints", s.Members[0].ClientAddr)
		cmd.Env = []string{"HOME=" + home, "CONCORD_PROFILE_DIR=" + home}
		renewers[lease.ID] = cluster.StartFor(s.t, cmd)
	}
	return func() {
		for id, renewer := range renewers {
			lease, err := leases.LeaseTimeToLive(s.t.Context(), &pb.LeaseTimeToLiveRequest{ID: id})
			renewer.Kill()
			if err != nil {
				s.fault("cannot read the lease %x: %v", id, err)
			} else if lease.TTL < 0 {
				s.fault("the lease %x has expired:\n%s", id, renewer.Output())
			}
		}
	}
}

// renewLeases gives each client a lease, and renews it on the connection that also carries its
// load.
func (s *server) renewLeases(clients []*client) (stop func() *failures) {
	var running sync.WaitGroup
	var stopped atomic.Bool
	lost := new(failures)
	for _, c := range clients {
		leases := pb.NewLeaseClient(c.grpc())
		lease, err := leases.LeaseGrant(s.t.Context(), &pb.LeaseGrantRequest{TTL: int64(sharedTTL.Seconds())})
		s.must(err)
		stream, err := leases.LeaseKeepAlive(s.t.Context())
		s.must(err)
		running.Go(func() {
			for range time.Tick(sharedTTL / 3) {
				isLast := stopped.Load()
				if err := renew(stream, lease.ID); err != nil || isLast {
					lost.add("renewal", err)
					return
				}
			}
		})
	}
	return func() *failures {
		stopped.Store(true)
		running.Wait()
		return lost
	}
}

func renew(stream pb.Lease_LeaseKeepAliveClient, id int64) error {
	_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) // Recv returns the cause of a failure
	renewed, err := stream.Recv()
	if err == nil && renewed.TTL <= 0 {
		return fmt.Errorf("the lease %x has expired", id)
	}
	return err
}
