package locks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/childprocess"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/daemon"
	"github.com/concord-kv/concord/internal/retry"
	"github.com/concord-kv/concord/kv"
)

const queueWorkHelp = `Run a program for one job of the queue NAME after another. The program receives the data of the
job as its standard input. If the program exits with 0, the job is deleted. Otherwise, a worker
receives the job again after a delay, which doubles with each attempt. After --max-attempts,
the job becomes a dead letter; see 'concord queue retry'.

A job can run more than once, for example after a crash of its worker. If this worker loses its
connection to the cluster, the program ends before another worker can receive the job.

The environment of the program contains CONCORD_JOB_ID, CONCORD_JOB_ATTEMPT, CONCORD_FENCE and,
as with 'concord lock', the connection flags. 'concord put --with-lock NAME' writes only while
this worker has the job.

The command forwards SIGINT, SIGTERM, SIGQUIT and SIGHUP to the program, waits for it, and ends
with its exit code. If the program has not finished its job, the job returns to the queue.

Additional exit codes:
  5    no member responds at the start
  126  the program cannot be executed; the job stays in the queue
  127  the program was not found; the job stays in the queue`

// worker runs a program for each job of a queue.
type worker struct {
	env             *cmdutil.Env
	name            string
	program         []string
	ttl             cmdutil.TTL
	delay, maxDelay time.Duration
	maxAttempts     cmdutil.NonNegative
	untilEmpty      bool

	stop context.CancelFunc
	// status and startErr are the result of the program during which the worker was stopped.
	status   childprocess.Status
	startErr error
}

func newQueueWorkCommand(std cmdutil.Streams) *cobra.Command {
	w := &worker{env: cmdutil.NewEnv(std), ttl: cmdutil.TTL(coord.DefaultTTL)}
	cmd := &cobra.Command{
		Use: "work NAME -- PROGRAM [ARG]...", Short: "Run a program for each job of a queue", Long: queueWorkHelp,
		Example: "  concord queue work mails --max-attempts 5 -- ./send-mail", Args: cobra.ArbitraryArgs,
	}
	flags := cmd.Flags()
	flags.Var(&w.ttl, "ttl", "time after which another worker receives the job if this machine fails")
	flags.DurationVar(&w.delay, "retry-delay", time.Second, "delay of a job after its first failed attempt")
	flags.DurationVar(&w.maxDelay, "max-retry-delay", 5*time.Minute, "longest delay of a failed job")
	flags.Var(&w.maxAttempts, "max-attempts", "number of failed attempts after which a job becomes a dead letter (default: no limit)")
	flags.BoolVar(&w.untilEmpty, "until-empty", false, "end when the queue has no waiting, running or delayed job")
	w.env.AddConnectionFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if !flags.Changed("max-retry-delay") {
			w.maxDelay = max(w.maxDelay, w.delay)
		} else if !flags.Changed("retry-delay") {
			w.delay = min(w.maxDelay, w.delay)
		}
		switch w.name, w.program, err = cmdutil.ProgramArgs(cmd, args); {
		case err != nil:
			return err
		case len(w.program) == 0:
			return cmdutil.Usage(errors.New("missing program; nothing was done"), "Write -- and the program after the flags.")
		case w.delay < 0 || w.maxDelay < w.delay:
			return cmdutil.Usagef("invalid delay: --retry-delay must not be negative, and must not exceed --max-retry-delay")
		}
		if err := (&programOptions{ttl: w.ttl}).check(); err != nil {
			return err
		}
		return w.env.WithStore(cmd.Context(), w.run)
	}
	return cmd
}

func (w *worker) run(ctx context.Context, s kv.Store) error {
	if err := checkConnection(ctx, s, w.name); err != nil {
		return err
	}
	childprocess.Prepare()
	log, _, _ := daemon.NewLogger(w.env.Streams, "info", "text") // the level and the format are valid
	q := coord.NewQueue(s, w.name, coord.TTL(time.Duration(w.ttl)), coord.Logger(log),
		coord.RetryDelay(w.delay, w.maxDelay), coord.MaxAttempts(int(w.maxAttempts)))
	defer cmdutil.ReportOutages(ctx, w.env.Err, s, []byte(w.name+"/"))()
	var polling sync.WaitGroup
	defer polling.Wait()
	working, stop := context.WithCancel(ctx)
	defer stop()
	if w.stop = stop; w.untilEmpty {
		polling.Go(func() { w.stopWhenEmpty(working, q) })
	}
	if err := q.Work(working, w.runJob); working.Err() == nil {
		return fmt.Errorf("queue %s: %w", cmdutil.Printable([]byte(w.name)), err)
	}
	return cmdutil.ProgramResult(ctx, w.env.Streams, w.program[0], w.status, w.startErr)
}

const emptyPoll = 200 * time.Millisecond

func (w *worker) stopWhenEmpty(ctx context.Context, q *coord.Queue) {
	for retry.Sleep(ctx, emptyPoll) {
		if n, err := q.Len(ctx); err == nil && n == 0 { // the worker reports errors
			w.stop()
		}
	}
}

func (w *worker) runJob(ctx context.Context, j *coord.Job) error {
	input, output, err := os.Pipe()
	if err != nil {
		return err
	}
	var writing sync.WaitGroup
	writing.Go(func() {
		_, _ = output.Write(j.Data) // the program need not read its input
		_ = output.Close()
	})
	defer writing.Wait()
	defer output.Close() // ends the write if a daemon of the program has inherited the pipe
	defer input.Close()
	h := &holder{env: w.env, what: "job " + cmdutil.Printable([]byte(j.ID)), lock: j.Lock()}
	cmd := h.command(w.program[0], w.program[1:]...)
	cmd.Stdin, cmd.Env = input, append(cmd.Env, "CONCORD_JOB_ID="+j.ID, "CONCORD_JOB_ATTEMPT="+strconv.FormatInt(j.Attempt, 10))
	status, err := h.runCommand(cmd, childprocess.Options{Interrupted: ctx, BeforeStop: w.stop})
	if lost := context.Cause(j.Lock().Context()); lost != nil {
		return fmt.Errorf("%s: %w", h.what, lost)
	}
	if err != nil { // the next job would have the same result
		w.stop()
	}
	if ctx.Err() != nil || err != nil {
		w.status, w.startErr = status, err
	}
	if err == nil && status.Code != 0 {
		err = fmt.Errorf("exit code %d", status.Code)
	}
	return err
}
