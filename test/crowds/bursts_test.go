package crowds

import (
	"fmt"
	"sync"
	"testing"
	"time"
)

// TestBurstsThatFit sends puts without a deadline from 1,000 callers at once. None may be refused,
// except by the smallest member, whose clients have 8 MiB: the calls alone need 12 MiB.
func TestBurstsThatFit(t *testing.T) {
	concord := products(t)[0]
	for _, burst := range []struct{ memoryMiB, conns, puts, size int }{
		{128, 20, 1000, 16_000}, {256, 1, 2000, 32_000}, {64, 1, 10_000, 256}, {96, 1, 10_000, 256},
		{768, 20, 1000, 16_000}, {768, 1, 2000, 32_000}, {768, 1, 10_000, 256},
	} {
		t.Run(fmt.Sprintf("%d puts of %d bytes in %d MiB", burst.puts, burst.size, burst.memoryMiB), func(t *testing.T) {
			const callers = 1000
			fits := burst.memoryMiB > 64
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
						err := put.send(t.Context(), clients[i%len(clients)])
						if fits || !isRefusal(err) {
							failed.add(put.name, err)
						}
					}
				})
			}
			running.Wait()
			t.Logf("%v, %d failures", time.Since(began).Round(10*time.Millisecond), failed.total())
			failed.report(s)
			if fits {
				t.Logf("peak memory %d MiB", s.checkMemory())
			} else {
				t.Logf("peak memory %d MiB without the program file", s.checkMemoryWithoutProgram())
			}
		})
	}
}

// checkMemoryWithoutProgram is checkMemory for the smallest member. Half of its resident memory is
// the program file, which the kernel can drop, and whose size depends on the build.
func (s *server) checkMemoryWithoutProgram() int64 {
	peak, err := s.Members[0].Memory("VmHWM")
	s.must(err)
	program, err := s.Members[0].Memory("RssFile")
	s.must(err)
	inMemoryFS, err := s.Members[0].Memory("RssShmem") // the program, if it is in a tmpfs
	s.must(err)
	used := peak - program - inMemoryFS
	if most := s.memory * 7 / 8; used > most { // at which a member is full
		s.t.Errorf("the member has used %d MiB without its program file, want at most %d MiB", used>>20, most>>20)
	}
	return used >> 20
}
