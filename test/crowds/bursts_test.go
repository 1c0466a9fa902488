package crowds

import (
	"fmt"
	"sync"
	"testing"
	"time"
)

// TestBurstsThatFit sends puts without a deadline from 1,000 callers at once. None may be refused.
func TestBurstsThatFit(t *testing.T) {
	concord := products(t)[0]
	for _, burst := range []struct{ memoryMiB, conns, puts, size int }{
		{128, 20, 1000, 16_000}, {256, 1, 2000, 32_000}, {64, 1, 10_000, 256},
		{768, 20, 1000, 16_000}, {768, 1, 2000, 32_000}, {768, 1, 10_000, 256},
	} {
		t.Run(fmt.Sprintf("%d puts of %d bytes in %d MiB", burst.puts, burst.size, burst.memoryMiB), func(t *testing.T) {
			const callers = 1000
			concord.memory = int64(burst.memoryMiB) << 20
			s := concord.start(t, 1, 0)
			clients := make([]*client, burst.conns)
			for i := range clients {
				clients[i] = s.newClient(nil)
			}
			put, began := puts(burst.size)[0], time.Now()
			var running sync.WaitGroup
			var failed failures
			for i := range callers {
				running.Go(func() {
					for range burst.puts / callers {
						failed.add(put.name, put.send(t.Context(), clients[i%len(clients)]))
					}
				})
			}
			running.Wait()
			t.Logf("%v, %d failures", time.Since(began).Round(10*time.Millisecond), failed.total())
			failed.report(s)
			if burst.memoryMiB > 64 { // in the smallest member, the resident program file outweighs the heap
				t.Logf("peak memory %d MiB", s.checkMemory())
			}
		})
	}
}
