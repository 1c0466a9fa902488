package main

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

const idlePhase = "idle"

const legend = `A cell with three values has those of n1, n2 and n3. A KB has 1,000 bytes, and an MB 1,000 KB.

- Requests are gRPC calls, messages from clients on gRPC streams, and calls of the HTTP API, as the members count them.
- The timer delay is the longest one since the previous row, in the process of the clients (without -workers). Above 1 s, the
  clients lack CPU time, and their timeouts no longer show the state of the members.
- Traffic from and to the clients includes TLS. Traffic between members counts only their messages. Loopback is all traffic
  of this computer, with the headers of TCP and IP.
- Disk counts the pages that a member changes. With large folios, Linux counts many times what it writes.
- Connections and memory are those at the end of a phase. Resident memory includes garbage. Live memory is the heap after a
  garbage collection, plus the stacks of the goroutines. Neither includes the socket buffers of Linux.
- Memory per machine is the growth of all running members since they were empty, divided by the machines. It is thus the cost
  of a machine for the member that serves it, plus that of its keys and leases for the other members.
`

// result contains the measurements of one phase.
type result struct {
	phase       string
	duration    time.Duration
	timerDelay  time.Duration
	usage       usage
	connections map[*cluster.Member]int
	memory      map[*cluster.Member]memory // of the running members
}

func (b *benchmark) print() {
	if len(b.results) == 0 {
		return
	}
	b.printWork()
	fmt.Println()
	b.printMemory()
	fmt.Println()
	for _, r := range b.results {
		if r.phase == idlePhase {
			fmt.Printf("- Requests per second of an idle machine: %s.\n", b.requestsByMethod(r.usage))
		}
	}
	for _, note := range b.notes {
		fmt.Println("-", note)
	}
}

func printHeader(columns ...string) {
	printRow(columns...)
	fmt.Println(strings.Repeat("|---", len(columns)) + "|")
}

func printRow(cells ...string) { fmt.Println("|", strings.Join(cells, " | "), "|") }

// perMember formats one value of each member.
func (b *benchmark) perMember(format string, value func(*cluster.Member) float64) string {
	var values []string
	for _, m := range b.members.Members {
		values = append(values, fmt.Sprintf(format, value(m)))
	}
	return strings.Join(values, " / ")
}

func (b *benchmark) printWork() {
	printHeader("phase", "duration in s", "requests per s and machine", "cores of the members", "cores of the clients", "timer delay in s",
		"from clients in KB/s", "to clients in KB/s", "between members in KB/s", "loopback in KB/s", "disk in KB/s")
	for _, r := range b.results {
		u := r.usage
		kilobytesPerSecond := func(bytes float64) string { return fmt.Sprintf("%.0f", bytes/1e3/u.seconds) }
		requests := u.ofMembers(grpcRequests) + u.ofMembers(httpRequests)
		printRow(r.phase,
			fmt.Sprintf("%.1f", r.duration.Seconds()),
			fmt.Sprintf("%.2f", requests/u.seconds/float64(b.fleet.plan.machines)),
			b.perMember("%.3f", func(m *cluster.Member) float64 { return u.members[m][cpuSeconds] / u.seconds }),
			fmt.Sprintf("%.3f", u.clients[cpuSeconds]/u.seconds),
			fmt.Sprintf("%.1f", r.timerDelay.Seconds()),
			kilobytesPerSecond(u.clients[sentBytes]),
			kilobytesPerSecond(u.clients[receivedBytes]),
			kilobytesPerSecond(u.ofMembers(peerBytes)),
			kilobytesPerSecond(u.clients[loopbackBytes]),
			b.perMember("%.0f", func(m *cluster.Member) float64 { return u.members[m][diskBytes] / 1e3 / u.seconds }))
	}
}

func (b *benchmark) printMemory() {
	printHeader("phase", "connections", "resident in MB", "peak in MB", "live in MB",
		"resident per machine in KB", "live per machine in KB: heap + stacks")
	for _, r := range slices.Concat([]result{{phase: "empty", memory: b.empty}}, b.results) {
		var growth memory
		for m, now := range r.memory {
			growth.resident += now.resident - b.empty[m].resident
			growth.heap += now.heap - b.empty[m].heap
			growth.stacks += now.stacks - b.empty[m].stacks
		}
		perMachine := func(bytes float64) string { return fmt.Sprintf("%.0f", bytes/1e3/float64(b.fleet.plan.machines)) }
		printRow(r.phase,
			b.perMember("%.0f", func(m *cluster.Member) float64 { return float64(r.connections[m]) }),
			b.perMember("%.0f", func(m *cluster.Member) float64 { return r.memory[m].resident / 1e6 }),
			b.perMember("%.0f", func(m *cluster.Member) float64 { return r.memory[m].peak / 1e6 }),
			b.perMember("%.0f", func(m *cluster.Member) float64 { return (r.memory[m].heap + r.memory[m].stacks) / 1e6 }),
			perMachine(growth.resident),
			perMachine(growth.heap)+" + "+perMachine(growth.stacks))
	}
}

// requestCounter matches the key of a counter of requests. The submatch is the method or route.
var requestCounter = regexp.MustCompile(`^(?:` + grpcRequests + `|` + httpRequests + `)\{.*(?:grpc_method|route)="([^"]*)"`)

// requestsByMethod lists the requests per second and machine, except for rare ones.
func (b *benchmark) requestsByMethod(u usage) string {
	rates := map[string]float64{}
	for _, member := range u.members {
		for key, count := range member {
			if match := requestCounter.FindStringSubmatch(key); match != nil {
				rates[match[1]] += count / u.seconds / float64(b.fleet.plan.machines)
			}
		}
	}
	var items []string
	for _, method := range slices.Sorted(maps.Keys(rates)) {
		if rates[method] >= 0.005 {
			items = append(items, fmt.Sprintf("%s %.2f", method, rates[method]))
		}
	}
	return strings.Join(items, ", ")
}
