package crowds

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// A workload is the work of many clients that start at the same time, from one address.
type workload struct {
	name    string
	clients int
	each    int // concurrent calls of each client; 0 means 1
	rate    int // of the link that the clients share, in bytes per second; 0 means no limit
	cores   int // see product.start
	prepare func(*server)
	calls   []call
}

func filled(n, size int) func(*server) {
	return func(s *server) { s.fill("k/", n, document(size)) }
}

func workloads() []workload {
	const jobs, jobSize, instances = 120, 400_000, 1000
	return []workload{
		{name: "lists on a slow link", clients: 100, rate: 4 << 20, prepare: filled(1000, 1000), calls: lists("k/", 1e6)},
		{name: "lists on a fast link", clients: 240, prepare: filled(1000, 1000), calls: lists("k/", 1e6)},
		{name: "large value on a slow link", clients: 90, rate: 4 << 20, prepare: filled(1, 1e6), calls: gets("k/0", 1e6)},
		{name: "large event on a slow link", clients: 90, rate: 4 << 20, prepare: filled(1, 1e6), calls: watches("k/0", 1e6)},
		{name: "large writes on one connection", clients: 1, each: 450, calls: puts(300_000)[:2]},
		{name: "large writes on many connections", clients: 500, calls: puts(300_000)},
		{name: "medium writes on a slow link", clients: 400, rate: 16 << 20, calls: puts(180_000)},
		{name: "many small writes on one connection", clients: 1, each: 16_000, calls: puts(100)[:1]},
		{name: "many reads on one connection", clients: 1, each: 5000, rate: 16 << 20, prepare: filled(1, 17_000), calls: gets("k/0", 17_000)[:1]},
		{name: "logins on many cores", clients: 60, cores: 64, prepare: (*server).requireLogin, calls: logins()},
		{name: "reconnection with one token", clients: 900, calls: watches("k/0", 20_000), prepare: func(s *server) {
			s.fill("k/", 1, document(20_000))
			s.requireLogin()
		}},
		{
			name: "lookups of a large service", clients: 400,
			calls:   []call{lookUpOverTCP(instances), overHTTP("HTTP", http.MethodGet, "/v1/services/web", nil, 50*instances)},
			prepare: func(s *server) { s.registerService(instances) },
		},
		{name: "claims of large jobs on a slow link", clients: jobs, rate: 8 << 20, calls: []call{claimJob(jobSize)}, prepare: func(s *server) {
			for i := range jobs {
				s.must(s.admin.request(s.t.Context(), http.MethodPost, fmt.Sprint("/v1/queues/q", i), encode(object{"data": string(document(jobSize))}), 0))
			}
		}},
	}
}

func TestWorkloads(t *testing.T) {
	all := products(t)
	for _, w := range workloads() {
		for _, p := range all {
			calls := slices.DeleteFunc(slices.Clone(w.calls), func(c call) bool { return c.own && p.isEtcd() })
			if !*full && len(calls) > 0 {
				t.Run(w.name+"/"+p.name, func(t *testing.T) { w.run(t, p, calls) })
				continue
			}
			for _, c := range calls {
				t.Run(w.name+"/"+p.name+"/"+c.name, func(t *testing.T) { w.run(t, p, []call{c}) })
			}
		}
	}
}

// patience is the time in which a crowd must have finished.
const patience = 3 * time.Minute

func (w workload) run(t *testing.T, p product, calls []call) {
	var shared *link
	if w.rate > 0 {
		shared = &link{rate: w.rate}
	}
	if mostlyWaits := w.rate > 0 && w.rate <= 4<<20; mostlyWaits {
		t.Parallel()
	}
	s := p.start(t, 1, w.cores)
	if w.prepare != nil {
		w.prepare(s)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var running sync.WaitGroup
	var refusals atomic.Int64
	var failed failures
	clients := make([]*client, w.clients)
	stopBystander := s.startBystander()
	began := time.Now()
	for i := range clients {
		c := s.newClient(shared)
		c.number, clients[i] = i, c
		for j := range max(w.each, 1) {
			call := calls[(i+j)%len(calls)]
			running.Go(func() { failed.add(call.name, untilAdmitted(&refusals, func() error { return call.send(ctx, c) })) })
		}
	}
	running.Wait()
	took := time.Since(began).Round(100 * time.Millisecond)
	stopBystander()
	t.Logf("%v, %d refusals, %d failures, peak memory %d MiB", took, refusals.Load(), failed.total(), s.checkMemory())
	failed.report(s)
	s.checkConnections(clients)
}

func (s *server) checkConnections(clients []*client) {
	reconnected := 0
	for _, c := range clients {
		if c.dials.Load() > 1 {
			reconnected++
		}
	}
	if reconnected > 0 {
		s.fault("%d of %d clients have lost a connection", reconnected, len(clients))
	}
}

// failures collects errors by the name of their call.
type failures struct {
	mu     sync.Mutex
	byName map[string][]error
}

func (f *failures) add(name string, err error) {
	if err == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byName == nil {
		f.byName = map[string][]error{}
	}
	f.byName[name] = append(f.byName[name], err)
}

func (f *failures) total() (n int) {
	for _, errs := range f.byName {
		n += len(errs)
	}
	return n
}

func (f *failures) report(s *server) {
	for name, errs := range f.byName {
		s.fault("%s: %d calls have failed, the first with: %v", name, len(errs), errs[0])
	}
}
