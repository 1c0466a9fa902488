package costly

import (
	"context"
	"flag"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/need"
)

var (
	program = flag.String("program", "", "the concord program; by default, the test builds it")
	seed    = flag.Uint64("seed", 1, "seed for the choice of callers and deliveries")
	all     = flag.Bool("all", false, "send a crowd of each kind of request to each route")
)

// patience is the time after which a client abandons its request.
const patience = 1500 * time.Millisecond

// A delivery is a way to transmit a request.
type delivery int

const (
	whole delivery = iota
	pipelined
	chunked // without a length in HTTP, and without an end of the stream in gRPC
	slow
	abandoned
	deliveries
)

type request struct {
	target
	payload
	token string
	how   delivery
}

func TestCostlyClients(t *testing.T) { testCostlyClients(t, 0) }

// The memory of a member must follow its limit, not the cores of its machine.
func TestCostlyClientsOnManyCores(t *testing.T) { testCostlyClients(t, 64) }

// testCostlyClients runs members with this value of GOMAXPROCS; 0 means that of the machine.
func testCostlyClients(t *testing.T, cores int) {
	need.That(t, runtime.GOOS == "linux", "Linux")
	concord := *program
	if concord == "" {
		concord = cluster.ConcordFor(t)
	}
	for i, k := range kinds {
		t.Run(k.name, func(t *testing.T) {
			m := startMember(t, concord, cores)
			random := rand.New(rand.NewPCG(*seed, uint64(i)))
			targets := slices.DeleteFunc(m.targets(), func(to target) bool { return to.isGRPC() != k.grpc })
			stopBystander := m.startBystander()
			m.sweep(random, k, targets)
			crowds := 0
			for _, to := range targets {
				if *all || slices.Contains(k.crowded, to.String()) {
					m.crowd(random, k, to)
					crowds++
				}
			}
			if crowds < len(k.crowded) {
				t.Errorf("only %d of these routes exist: %v", crowds, k.crowded)
			}
			stopBystander()
			m.checkReleased()
			t.Logf("%d routes, %d responses, peak memory %d MiB", len(targets), m.responses.Load(), m.peak()>>20)
		})
	}
}

// sweep sends one request of each caller to each target, all at once.
func (m *member) sweep(random *rand.Rand, k kind, targets []target) {
	var requests []request
	payloads := map[string]payload{}
	for _, to := range targets {
		if _, ok := payloads[to.list]; !ok {
			payloads[to.list] = k.payload(to.list)
		}
		for _, token := range m.callers {
			requests = append(requests, request{to, payloads[to.list], token, delivery(random.IntN(int(deliveries)))})
		}
	}
	m.sendAtOnce(requests)
	m.check("requests to all routes")
}

// crowd sends many requests to one target at once. At least half of them arrive whole.
func (m *member) crowd(random *rand.Rand, k kind, to target) {
	p := k.payload(to.list)
	var requests []request
	for i := range k.crowd {
		how := delivery(i % 2 * random.IntN(int(deliveries)))
		requests = append(requests, request{to, p, m.callers[i%len(m.callers)], how})
	}
	m.sendAtOnce(requests)
	m.check("a crowd at " + to.String())
}

func (m *member) sendAtOnce(requests []request) {
	var clients sync.WaitGroup
	for _, r := range requests {
		clients.Go(func() {
			ctx, cancel := context.WithTimeout(m.t.Context(), patience)
			defer cancel()
			send := sendHTTP
			if r.isGRPC() {
				send = sendGRPC
			}
			if send(ctx, m.addr, r) == nil { // the member may also close the connection
				m.responses.Add(1)
			}
		})
	}
	clients.Wait()
}
