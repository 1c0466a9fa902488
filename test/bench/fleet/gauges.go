package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// memory contains the sizes of one member in bytes.
type memory struct {
	resident float64 // with garbage
	peak     float64 // of resident, in the current phase
	heap     float64 // after a garbage collection
	stacks   float64 // of the goroutines
}

// memory measures the running members. It causes two garbage collections in each.
func (c *members) memory(ctx context.Context) (map[*cluster.Member]memory, error) {
	all := map[*cluster.Member]memory{}
	for _, m := range c.running() {
		resident, residentErr := m.Memory("VmRSS")
		peak, peakErr := m.Memory("VmHWM")
		// Only the second collection frees the unused buffers of each sync.Pool.
		if _, err := c.page(ctx, m, "/debug/pprof/heap?gc=1"); err != nil {
			return nil, err
		}
		// This form of the profile ends with runtime.MemStats, read directly after the collection.
		profile, err := c.page(ctx, m, "/debug/pprof/heap?gc=1&debug=1")
		if err != nil {
			return nil, err
		}
		heap, heapErr := numberAfter(profile, "\n# HeapAlloc =")
		stacks, stacksErr := numberAfter(profile, "\n# Stack =")
		if err := errors.Join(residentErr, peakErr, heapErr, stacksErr); err != nil {
			return nil, err
		}
		all[m] = memory{resident: float64(resident), peak: float64(peak), heap: heap, stacks: stacks}
	}
	return all, nil
}

// connections counts the established connections to the client port of each running member.
func (c *members) connections() (map[*cluster.Member]int, error) {
	const established = "01"
	table, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		return nil, err
	}
	byPort := map[string]int{}
	for line := range strings.Lines(string(table)) {
		if fields := strings.Fields(line); len(fields) > 3 && fields[3] == established {
			_, localPort, _ := strings.Cut(fields[1], ":")
			byPort[localPort]++
		}
	}
	all := map[*cluster.Member]int{}
	for _, m := range c.running() {
		addr, err := netip.ParseAddrPort(m.ClientAddr)
		if err != nil {
			return nil, err
		}
		all[m] = byPort[fmt.Sprintf("%04X", addr.Port())]
	}
	return all, nil
}
