package coordination

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
)

const queueWorkHelp = `Run a program for one job of the queue NAME after another. The program receives the data of the
job as its standard input. If the program exits with 0, the job is deleted. Otherwise, a worker
receives the job again after a delay, which doubles with each attempt. After --max-attempts,
the job becomes a dead letter; see 'concord queue retry'. The queue stores the exit code as the
reason, with the last line of the program's standard error unless that is a terminal.

A job can run more than once, for example after a crash of its worker. If this worker loses its
connection to the cluster, the program ends before another worker can receive the job.

The environment of the program contains CONCORD_JOB_ID, CONCORD_JOB_ATTEMPT, CONCORD_FENCE and,
as with 'concord lock', the connection flags. 'concord put --with-lock NAME' writes only while
this worker has the job.

The command forwards SIGINT, SIGTERM, SIGQUIT and SIGHUP to the program, waits for it, and ends
with its exit code. The job then returns to the queue, even if the program exits with 0. With
--finish-job, the first SIGINT or SIGTERM is not forwarded: the worker ends after its current job.
A systemd unit needs KillMode=mixed, or systemd itself sends SIGTERM to the program.

Additional exit codes:
  4    the worker has lost its job while it stopped
  5    no member responds at the start
  126  the program cannot be executed; the job stays in the queue
  127  the program was not found; the job stays in the queue
  141  the program has failed, and the output is a closed pipe; the job stays in the queue`

// worker runs a program for each job of a queue.
type worker struct {
	env             *cmdutil.Env
	name            string
	program         []string
	ttl             flagvalue.TTL
	delay, maxDelay time.Duration
	maxAttempts     flagvalue.NonNegative
	untilEmpty      bool
	finishJob       bool

	client *client.Client
	// This context is canceled by a signal or by stop(). After that, the worker starts no child
	// process for further jobs.
	stopping context.Context
	stop     context.CancelFunc
	// endWork interrupts [coord.Queue.Work], which then returns quickly. The current job does not
	// count as failed.
	endWork context.CancelFunc
	lastJob atomic.Pointer[coord.Job]
	emptied atomic.Bool // --until-empty has stopped the worker
	// status is the exit status of the job that was running when the worker was stopped.
	status childprocess.Status
	// startErr is set if the worker stopped because a job's process could not start.
	startErr error
}

func newQueueWorkCommand(std cmdutil.Streams) *cobra.Command {
	w := &worker{env: cmdutil.NewEnv(std), ttl: flagvalue.TTL(coord.DefaultTTL)}
	cmd := &cobra.Command{
		Use: "work NAME -- PROGRAM [ARG]...", Short: "Run a program for each job of a queue", Long: queueWorkHelp,
		Example: "  concord queue work mails --max-attempts 5 -- ./send-mail", Args: cobra.ArbitraryArgs,
		Annotations: cmdutil.Properties(cmdutil.Writes, cmdutil.LongRunning),
	}
	flags := cmd.Flags()
	flags.Var(&w.ttl, "ttl", "time after which another worker receives the job if this machine fails")
	flags.Var(duration.Flag(&w.delay, time.Second), "retry-delay", "delay of a job after its first failed attempt")
	flags.Var(duration.Flag(&w.maxDelay, 5*time.Minute), "max-retry-delay", "longest delay of a failed job")
	flags.Var(&w.maxAttempts, "max-attempts", "number of failed attempts after which a job becomes a dead letter (default: no limit)")
	flagvalue.OnZero(flags, flagvalue.Reject, "max-attempts")
	flags.BoolVar(&w.untilEmpty, "until-empty", false, "end when the queue has no waiting, running or delayed job")
	flags.BoolVar(&w.finishJob, "finish-job", false, "after SIGINT or SIGTERM, finish the current job; a second signal stops it")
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
			return usererr.Usage(errors.New("missing program; nothing was done"), "Write -- and the program after the flags.")
		case w.delay < 0 || w.maxDelay < w.delay:
			return usererr.Usagef("invalid delay: --retry-delay must not be negative, and must not exceed --max-retry-delay")
		}
		if err := (&programOptions{ttl: w.ttl}).check(); err != nil {
			return err
		}
		return w.env.WithClient(cmd.Context(), w.run)
	}
	return cmd
}

func (w *worker) run(ctx context.Context, s *client.Client) error {
	w.client = s
	if err := checkConnection(ctx, s, w.name); err != nil {
		return err
	}
	childprocess.Prepare()
	q := newQueue(w.env.Streams, s, w.name, coord.TTL(time.Duration(w.ttl)),
		coord.RetryDelay(w.delay, w.maxDelay), coord.MaxAttempts(int(w.maxAttempts)))
	var running sync.WaitGroup
	defer running.Wait()
	w.stopping, w.stop = context.WithCancel(ctx)
	defer w.stop()
	working, endWork := context.WithCancel(context.WithoutCancel(ctx))
	w.endWork = endWork
	defer cmdutil.ReportOutages(working, w.env.Err, s, []byte(w.name+"/"))()
	running.Go(func() {
		defer endWork()
		<-w.stopping.Done()
		if j := w.lastJob.Load(); j != nil && w.finishJob {
			<-j.Lock().Context().Done() // the result is stored, or the job is lost
		}
	})
	if w.untilEmpty {
		running.Go(func() { w.stopWhenEmpty(w.stopping, q) })
	}
	err := q.Work(working, w.runJob)
	coord.CloseIdleLeases(ctx, s)
	if working.Err() == nil {
		return fmt.Errorf("queue %s: %w", output.Printable([]byte(w.name)), err)
	}
	if w.emptied.Load() && ctx.Err() == nil { // a job that was added in the meantime stays in the queue
		return nil
	}
	return cmdutil.ProgramResult(ctx, w.env.Streams, w.program[0], w.status, w.startErr)
}

const emptyPoll = 200 * time.Millisecond

func (w *worker) stopWhenEmpty(ctx context.Context, q *coord.Queue) {
	for retry.Sleep(ctx, emptyPoll) {
		if empty, _ := q.IsEmpty(ctx); empty && !w.isDenied(ctx) { // errors are ignored here, because Queue.Work reports them
			w.emptied.Store(true)
			w.stop()
		}
	}
}

// isDenied reports whether the client lacks the permission to delete jobs.
func (w *worker) isDenied(ctx context.Context) bool {
	// Test the permission to delete jobs without deleting any. The Failure branch of a transaction
	// without comparisons never runs, but the store still checks its permissions.
	_, err := w.client.Txn(ctx, kv.Txn{Failure: []kv.Op{{Kind: kv.OpDelete, Key: []byte(w.name + queuekey.Jobs)}}})
	return errors.Is(err, kv.ErrPermissionDenied)
}

func (w *worker) runJob(_ context.Context, j *coord.Job) error {
	w.lastJob.Store(j)
	input, feed, err := os.Pipe()
	if err != nil {
		return w.stopWith(childprocess.Status{Code: exitCannotExecute}, err)
	}
	var writing sync.WaitGroup
	writing.Go(func() {
		_, _ = feed.Write(j.Data) // the program need not read its input
		_ = feed.Close()
	})
	defer writing.Wait()
	defer feed.Close() // ends the write if a daemon of the program has inherited the pipe
	defer input.Close()
	h := &holder{env: w.env, client: w.client, lock: j.Lock()}
	h.what, h.kept = "job "+output.Printable([]byte(j.ID)), "the worker keeps the job"
	cmd := h.command(w.program[0], w.program[1:]...)
	cmd.Stdin, cmd.Env = input, append(cmd.Env, envvar.JobID+"="+j.ID, envvar.JobAttempt+"="+strconv.FormatInt(j.Attempt, 10))
	cmd.Env = append(cmd.Env, cmdutil.NewStartID(w.name+"/"+j.ID).Variable())
	var withheld atomic.Bool // the first signal was not forwarded
	o := childprocess.Options{Interrupted: w.stopping, BeforeStop: w.stop}
	if w.finishJob {
		o.Finish = func() {
			withheld.Store(true)
			fmt.Fprintf(w.env.Err, "%s: the worker ends after this job; a second signal stops the job\n", h.what)
		}
	}
	endCapture, err := cmdutil.CaptureErrors(cmd)
	if err != nil {
		return w.stopWith(childprocess.Status{Code: exitCannotExecute}, err)
	}
	status, err := h.runCommand(cmd, o)
	errorOutput := endCapture()
	switch {
	case j.Lock().Context().Err() != nil:
		lost := fmt.Errorf("%s: this worker has lost the job, so another worker can receive it", h.what)
		if w.stopping.Err() == nil {
			return lost
		}
		fmt.Fprintln(w.env.Err, lost)
		status.Code = cmp.Or(status.Code, clierr.ExitConflict)
		return w.stopWith(status, nil)
	case err != nil: // the next job would have the same result
		return w.stopWith(status, err)
	case status.StopForwarded:
		if !output.IsBrokenPipe(w.env.Err) { // SIGPIPE would end the worker before it returns the job
			fmt.Fprintf(w.env.Err, "%s: returns to the queue, because its program has received a stop signal; "+
				"with --finish-job, the first SIGINT or SIGTERM lets a job finish\n", h.what)
		}
		return w.stopWith(status, nil)
	case status.KeyPressed:
		return w.stopWith(status, nil)
	case status.Code == 0:
		return nil
	case output.IsBrokenPipe(w.env.Out), output.IsBrokenPipe(w.env.Err):
		return w.stopWith(childprocess.Status{Code: 128 + int(syscall.SIGPIPE)}, nil)
	}
	stopped := status.Code == 128+int(syscall.SIGINT) || status.Code == 128+int(syscall.SIGTERM) // by a terminal or a service manager
	finished := withheld.Load() && !stopped
	if w.stopping.Err() != nil && !finished {
		return w.stopWith(status, nil)
	}
	return jobFailure(status.Code, errorOutput)
}

// maxCause limits the error text of a failed job, in characters. The text is the last line of the
// job's standard error, and appears in the worker's log. The queue may shorten it further.
const maxCause = 500

// stackTrace matches the lines that runtimes print after the message of an error.
var stackTrace = regexp.MustCompile(`(?m)^(` +
	`goroutine \d+ .*:|\[signal .*|(\S+\(.*\)|created by .*)\n\t.+\.(go|s):\d+( .*0x\w+)?|` + // Go
	`[ \t]+at .* \{\n( .*\n)*\}|Node\.js v.*|` + // Node.js, with the properties of the error
	`[ \t]+(at|from) .*(:\d|\(.*\)).*|\t+\.\.\. \d+ .*|` + // Java, JavaScript, .NET and Ruby
	`note: run with .RUST_BACKTRACE.*)$`)

// jobFailure returns the reason of a failed attempt, with the last line that the program has
// written to its standard error, apart from a stack trace.
func jobFailure(code int, errorOutput string) error {
	text := cmp.Or(strings.TrimSpace(stackTrace.ReplaceAllString(errorOutput, "")), strings.TrimSpace(errorOutput))
	if text == "" {
		return fmt.Errorf("exit code %d", code)
	}
	return fmt.Errorf("exit code %d: %.*s", code, maxCause, strings.TrimSpace(text[strings.LastIndexAny(text, "\r\n")+1:]))
}

const exitCannotExecute = 126

// stopWith stops the queue worker, and saves the outcome of the current job's process. The job does
// not count as failed.
func (w *worker) stopWith(status childprocess.Status, startErr error) error {
	w.stop()
	w.endWork()
	w.status, w.startErr = status, startErr
	// Returning an error puts the job back into the queue.
	return errors.New("the worker stops")
}
