package benchmark

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"

	"github.com/concord-kv/concord/internal/cli/output"
)

const (
	barWidth = 30
	// labelWidth is the width of the progress line without the bar.
	labelWidth = 22
)

// progress draws a progress bar on a terminal. The bar covers several benchmark runs of equal
// duration.
type progress struct {
	runs     int
	duration time.Duration
	width    int // of the bar
	stop     chan struct{}
	drawing  sync.WaitGroup

	mu        sync.Mutex
	done      int // the number of runs before the current one; -1 before the first
	operation string
	started   time.Time
}

func startProgress(stderr io.Writer, runs int, duration time.Duration) *progress {
	p := &progress{runs: runs, duration: duration, width: barWidth, stop: make(chan struct{}), done: -1, operation: "preparing"}
	terminal := output.Terminal(stderr)
	if terminal == nil {
		return p
	}
	if columns, _, err := term.GetSize(int(terminal.Fd())); err == nil && columns > 0 {
		p.width = max(0, min(barWidth, columns-labelWidth-1)) // a line that wraps cannot be overwritten
	}
	fmt.Fprint(terminal, "\r", p.line())
	p.drawing.Go(func() {
		for tick := time.Tick(200 * time.Millisecond); ; {
			select {
			case <-tick:
				fmt.Fprint(terminal, "\r", p.line())
			case <-p.stop:
				fmt.Fprint(terminal, "\r", strings.Repeat(" ", len(p.line())), "\r")
				return
			}
		}
	})
	return p
}

func (p *progress) line() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	share := 0.0
	if p.done >= 0 {
		share = (float64(p.done) + min(1, time.Since(p.started).Seconds()/p.duration.Seconds())) / float64(p.runs)
	}
	return fmt.Sprintf("[%-*s] %3.0f %%  %-12s", p.width, strings.Repeat("#", int(share*float64(p.width))), 100*share, p.operation)
}

// next records that a run starts.
func (p *progress) next(operation string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done, p.operation, p.started = p.done+1, operation, time.Now()
}

// end erases the bar.
func (p *progress) end() {
	close(p.stop)
	p.drawing.Wait()
}
