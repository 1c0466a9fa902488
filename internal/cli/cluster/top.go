package cluster

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/text/duration"
)

type topOptions struct {
	interval time.Duration
	once     bool
	callers  bool
	sort     string
}

const topHelp = `Show the load of each member, and refresh it continuously. Rates and latencies are those of
the last interval.

  WRITE/S READ/S  requests per second from clients of this member
  FAIL/S          failed requests per second
  W P50 W P99     median and 99th percentile of the write latency; R is for reads
  LOG P99         99th percentile of the log write latency
  LAG             log entries that the member is missing, and the age of the oldest
  WAIT            proposals that are not yet committed
  SEND            bytes in the queues to other members
  CONN WATCH      client connections and watches
  CPU MEM         CPU usage (100% is one core) and resident memory of the process
  FREE            free disk space
  LEADERS         leader changes since the member was started

With --callers, the table shows the load of each access token and user on all members. This
needs the role root or concord:telemetry. Rates are those of about two seconds.

  REQ/S REJ/S        requests per second, and those that a limit or suspension has rejected
  REQUESTS REJECTED  their totals
  LIMITS             the limits of 'concord token set'

Keys: q quits, s sorts by the next column, r by the previous column, p pauses. A narrow
terminal shows fewer columns. NO_COLOR=1 disables colours.

If the output is not a terminal, the table is printed once per interval. With --once it is
printed once, and the exit code is 5 if there is no quorum, except with --callers. The format
json prints all values, in one line per interval.`

// NewTopCommand returns the command 'concord top'.
func NewTopCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts topOptions
	cmd := &cobra.Command{
		Use: "top", Short: "Show the load of the members or callers continuously", Args: cobra.NoArgs, Long: topHelp,
		Annotations: cmdutil.Properties(cmdutil.LongRunning),
	}
	cmd.Flags().Var(duration.Flag(&opts.interval, 2*time.Second), "interval", "time between two updates")
	cmd.Flags().BoolVar(&opts.once, "once", false, "print one table after one interval and exit")
	cmd.Flags().StringVar(&opts.sort, "sort", "name", "sort by "+output.OneOf(orderNames(false))+
		"; with --callers by "+output.OneOf(orderNames(true))+", and by load without this flag")
	cmd.Flags().BoolVar(&opts.callers, "callers", false, "show the load of each access token and user instead of each member")
	return env.Command(cmd, []string{"table", "json"}, func(ctx context.Context, _ []string) error {
		if opts.callers && !cmd.Flags().Changed("sort") {
			opts.sort = callerOrders[0].name
		}
		return runTop(ctx, env, opts)
	})
}

func orderNames(callers bool) (names []string) {
	if callers {
		for _, o := range callerOrders {
			names = append(names, o.name)
		}
		return names
	}
	for _, o := range topOrders {
		names = append(names, o.name)
	}
	return names
}

// top is the state of a running 'concord top'.
type top struct {
	printer  *cmdutil.Printer
	client   *statusClient
	interval time.Duration
	callers  bool
	order    int // index in topOrders, or in callerOrders if callers is true

	previous, current statusSample
	view              topView
	rates             []float64 // write rates of the last intervals, oldest first
	lastError         string    // of the last request; empty if it succeeded
}

// maxRates is the maximum length of top.rates.
const maxRates = 30

func runTop(ctx context.Context, env *cmdutil.Env, opts topOptions) error {
	t := &top{printer: &env.Printer, interval: opts.interval, callers: opts.callers, order: slices.Index(orderNames(opts.callers), opts.sort)}
	if t.order < 0 {
		return usererr.Usagef("invalid value %q for --sort: must be %s", opts.sort, output.OneOf(orderNames(opts.callers)))
	}
	if opts.interval < 100*time.Millisecond {
		return usererr.Usagef("invalid value %v for --interval: must be at least 100ms", opts.interval)
	}
	var err error
	if t.client, err = newStatusClient(env, opts.callers); err != nil {
		return err
	}
	defer t.client.close()
	first, err := t.client.status(ctx)
	if err != nil {
		return err
	}
	t.addSample(first)
	if !opts.once && env.Format == "table" && output.IsTerminal(env.Out) && output.IsTerminal(env.In) {
		return t.runInteractive(ctx)
	}
	return t.print(ctx, opts.once)
}

func (t *top) addSample(next statusSample) {
	t.previous, t.current, t.lastError = t.current, next, ""
	if t.callers {
		return
	}
	t.view = compareSamples(&t.previous, &t.current)
	if t.view.IntervalMillis == 0 {
		return
	}
	t.rates = append(t.rates, t.view.WriteRate)
	if len(t.rates) > maxRates {
		t.rates = t.rates[1:]
	}
}

// print writes a table after each interval. If once is true, it writes only one table.
func (t *top) print(ctx context.Context, once bool) error {
	for first := true; ; first = false {
		retry.Sleep(ctx, t.interval) // after an interrupt, the request fails at once
		next, err := t.client.status(ctx)
		if ctx.Err() != nil && !once {
			return nil // an interrupt is the normal end
		}
		if err != nil {
			return err
		}
		t.addSample(next)
		if err := t.write(first); err != nil {
			return err
		}
		if once && !t.callers && !t.view.Health.Serving {
			return clierr.Exit(clierr.ExitUnavailable)
		}
		if once {
			return nil
		}
	}
}

func (t *top) lines(s topScreen) []string {
	if t.callers {
		return s.callerLines(callerOrders[t.order].sorted(t.current.callers))
	}
	s.order = topOrders[t.order]
	return s.lines(&t.view)
}

func (t *top) write(first bool) error {
	if t.printer.Format == "json" && t.callers {
		return output.PrintJSONLine(t.printer.Out, wire.FromCallers(callerOrders[t.order].sorted(t.current.callers)))
	}
	if t.printer.Format == "json" {
		topOrders[t.order].sort(t.view.Members)
		return output.PrintJSONLine(t.printer.Out, &t.view)
	}
	text := strings.Join(t.lines(topScreen{}), "\n") + "\n"
	if !first {
		text = "\n" + text
	}
	_, err := io.WriteString(t.printer.Out, text)
	return err
}

// Terminal control sequences. A screen update overwrites each line and clears the rest of that
// line. It does not clear the whole screen, because that would cause flicker.
const (
	enterScreen = "\x1b[?1049h\x1b[?25l\x1b[2J" // alternate screen without a cursor
	leaveScreen = "\x1b[?25h\x1b[?1049l"

	homeCursor, clearLine, clearRest = "\x1b[H", "\x1b[K", "\x1b[J"
)

func (t *top) runInteractive(ctx context.Context) error {
	in, out := output.Terminal(t.printer.In), output.Terminal(t.printer.Out)
	state, err := term.MakeRaw(int(in.Fd()))
	if err != nil {
		return fmt.Errorf("set the terminal to raw mode: %w", err)
	}
	fmt.Fprint(out, enterScreen)
	defer func() {
		fmt.Fprint(out, leaveScreen)
		_ = term.Restore(int(in.Fd()), state)
	}()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	keys := make(chan byte)
	go readKeys(ctx, in, keys)
	return t.updateLoop(ctx, out, keys)
}

// readKeys sends each pressed key to the channel until ctx is canceled. The cancellation does not
// interrupt a blocked read.
func readKeys(ctx context.Context, in io.Reader, keys chan<- byte) {
	var b [1]byte
	for {
		if n, err := in.Read(b[:]); err != nil || n == 0 {
			close(keys)
			return
		}
		select {
		case keys <- b[0]:
		case <-ctx.Done():
			return
		}
	}
}

const sizeInterval = 250 * time.Millisecond

type sampleResult struct {
	sample statusSample
	err    error
}

// updateLoop redraws the screen until the user quits or ctx is canceled. Status requests run in
// another goroutine, so that the program reacts to the keyboard even if no member responds.
func (t *top) updateLoop(ctx context.Context, out *os.File, keys <-chan byte) error {
	results := make(chan sampleResult, 1)
	request := func() {
		next, err := t.client.status(ctx)
		results <- sampleResult{next, err}
	}
	next, sizes := time.NewTimer(min(t.interval, time.Second)), time.NewTicker(sizeInterval)
	defer next.Stop()
	defer sizes.Stop()
	paused, requesting, size := false, false, [2]int{}
	for {
		if current := terminalSize(out); current != size {
			size = current
			t.draw(out, size, paused)
		}
		select {
		case <-ctx.Done():
			return nil
		case key, ok := <-keys:
			if !ok || t.handleKey(key, &paused) {
				return nil
			}
		case <-next.C:
			if !paused && !requesting {
				requesting = true
				go request()
			}
			next.Reset(t.interval)
			continue
		case r := <-results:
			requesting = false
			if r.err == nil {
				t.addSample(r.sample)
			} else {
				t.lastError = r.err.Error()
			}
		case <-sizes.C:
			continue
		}
		t.draw(out, size, paused)
	}
}

// handleKey processes a pressed key. quit is true if the key ends the program.
func (t *top) handleKey(key byte, paused *bool) (quit bool) {
	orders := len(orderNames(t.callers))
	switch key {
	case 'q', 'Q', 3, 4: // Ctrl-C and Ctrl-D: in raw mode they are keys
		return true
	case 's', 'S':
		t.order = (t.order + 1) % orders
	case 'r', 'R':
		t.order = (t.order + orders - 1) % orders
	case 'p', 'P', ' ':
		*paused = !*paused
	}
	return false
}

func terminalSize(out *os.File) [2]int {
	width, height, err := term.GetSize(int(out.Fd()))
	if err != nil || width <= 0 || height <= 0 {
		return [2]int{80, 24} // the size is unknown
	}
	return [2]int{width, height}
}

func (t *top) draw(out io.Writer, size [2]int, paused bool) {
	s := topScreen{
		width: size[0], height: size[1], colour: useColour(), utf8: useUTF8(),
		rates: t.rates, lastError: t.lastError,
		footer: fmt.Sprintf("q quit  s sort: %s  p pause  every %v", orderNames(t.callers)[t.order], t.interval),
	}
	if paused {
		s.footer = "PAUSED  " + s.footer
	}
	var b strings.Builder
	b.WriteString(homeCursor)
	for i, line := range t.lines(s) {
		if i > 0 {
			b.WriteString("\r\n")
		}
		b.WriteString(line + clearLine)
	}
	b.WriteString(clearRest)
	_, _ = io.WriteString(out, b.String()) // if the terminal is closed, readKeys ends
}

// useColour returns false if NO_COLOR is set (see no-color.org) or if the terminal does
// not support colours.
func useColour() bool { return os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" }

// useUTF8 reports whether the locale uses UTF-8. It checks the environment variables in the order
// of precedence that POSIX defines.
func useUTF8() bool {
	for _, name := range []string{"LC_ALL", "LC_CTYPE", "LANG"} {
		if v := strings.ToLower(os.Getenv(name)); v != "" {
			return strings.Contains(v, "utf-8") || strings.Contains(v, "utf8")
		}
	}
	return false
}
