package coordination

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// NewQueueCommand returns the command 'concord queue'.
func NewQueueCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("queue", "Distribute jobs to workers",
		"Add jobs to a queue, and run a program for each job. One worker at a time receives a job. If the\n"+
			"worker fails, a worker receives the job again. Go programs use the same queues with coord.NewQueue.",
		newQueueAddCommand(std), newQueueWorkCommand(std), newQueueListCommand(std), newQueueRetryCommand(std),
		newQueueRemoveCommand(std))
}

func withQueue(ctx context.Context, env *cmdutil.Env, name string, f func(context.Context, *coord.Queue) error) error {
	if name == "" {
		return usererr.Usage(errors.New("the argument NAME is empty; nothing was done"), "Check that the variable in the command is set.")
	}
	if err := cmdutil.CheckKey("name", name); err != nil {
		return err
	}
	return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error { return f(ctx, newQueue(env.Streams, s, name)) })
}

func newQueue(std cmdutil.Streams, s kv.Store, name string, opts ...coord.Option) *coord.Queue {
	return coord.NewQueue(s, name, append(opts, coord.OnlyAddedJobs(), logTo(std))...)
}

func logTo(std cmdutil.Streams) coord.Option {
	log, _, _ := process.NewLogger(std.Err, "info", "text") // the level and the format are valid
	return coord.Logger(log)
}

func newQueueAddCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "add NAME [DATA]", Short: "Add a job to a queue",
		Long:        "Add a job to the queue NAME, and print its ID. If DATA is missing or -, the data of the job is the standard input.",
		Example:     "  concord queue add mails ann@example.com\n  concord queue add thumbnails < photo.jpg",
		Args:        cobra.RangeArgs(1, 2),
		Annotations: cmdutil.Properties(cmdutil.Writes, cmdutil.AnyMember),
	}
	flags, remember := cmd.Flags(), flagvalue.TTL(coord.DefaultRemember)
	id := flags.String("id", "", "ID of the job; while the queue remembers it, the command adds no second job (default: a random ID)")
	flags.Var(&remember, "remember", "time for which the queue remembers --id, even if the job is done")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		switch {
		case flags.Changed("id") && *id == "":
			return usererr.Usage(errors.New("--id is empty; nothing was added"), "Check that the variable in the command is set.")
		case flags.Changed("remember") && (*id == "" || remember == 0):
			return usererr.Usagef("--remember needs --id and a time above 0; nothing was added")
		}
		data, err := jobData(std, args[1:])
		if err != nil {
			return err
		}
		return withQueue(ctx, env, args[0], func(ctx context.Context, q *coord.Queue) error {
			added := true
			if *id == "" {
				*id, err = q.Add(ctx, data)
			} else {
				added, err = q.AddWithID(ctx, *id, data, time.Duration(remember))
			}
			if err != nil {
				return err
			}
			if !added {
				fmt.Fprintln(std.Err, "A job with this ID was added earlier; nothing was added.")
			}
			return env.PrintValue(map[string]any{"queue": args[0], "id": *id, "added": added}, output.ReplaceUnprintable(*id))
		})
	})
}

func jobData(std cmdutil.Streams, args []string) ([]byte, error) {
	if len(args) == 1 && args[0] != "-" {
		return []byte(args[0]), nil
	}
	if output.IsTerminal(std.In) {
		fmt.Fprintln(std.Err, "Enter the data of the job. Ctrl-D at the start of a line ends the input.")
	}
	data, err := io.ReadAll(std.In)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the job from standard input: %w", err)
	case len(data) == 0 && len(args) == 0: // for example, an unset variable in a script
		return nil, usererr.Usage(errors.New("missing argument DATA, and standard input is empty; nothing was added"),
			"To add a job without data, specify '' or -.")
	}
	return data, nil
}

// jobResult is the JSON output for a job.
type jobResult struct {
	ID          string         `json:"id"`
	State       coord.JobState `json:"state"`
	Attempts    int64          `json:"attempts"`
	DelayMillis int64          `json:"delay_ms,omitempty"`
	Reason      string         `json:"reason,omitempty"`
	Failed      time.Time      `json:"failed_at,omitzero"`
	Since       time.Time      `json:"since,omitzero"`
	Worker      string         `json:"worker,omitempty"`
	Data        *string        `json:"data,omitempty"`
	DataBase64  string         `json:"data_base64,omitempty"`
}

func newQueueListCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "ls [NAME]", Short: "List the queues, or the jobs and the dead letters of one", Aliases: []string{"list"},
		Long: "Without NAME, list the queues that have jobs or dead letters.\n\n" +
			"List the jobs of the queue NAME in the order of their delivery, and then its dead letters. The states are:\n" +
			"  waiting  the next free worker receives the job\n" +
			"  running  a worker has the job\n" +
			"  delayed  an attempt has failed, and the job waits for the next one\n" +
			"  dead     the last attempt has failed; 'concord queue retry' puts the job back\n\n" +
			"REASON is the last failure of a job. The table shows the start of the data. JSON contains all data.",
		Example: "  concord queue ls\n  concord queue ls mails\n  concord queue ls mails --dead -o jsonl", Args: cobra.MaximumNArgs(1),
		Annotations: cmdutil.Properties(cmdutil.AnyMember),
	}
	dead := cmd.Flags().Bool("dead", false, "list only the dead letters, or the queues that have some")
	return env.Command(cmd, []string{"table", "json", "jsonl"}, func(ctx context.Context, args []string) error {
		if len(args) == 0 {
			return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error { return printQueues(ctx, &env.Printer, s, *dead) })
		}
		return withQueue(ctx, env, args[0], func(ctx context.Context, q *coord.Queue) error {
			return printJobs(ctx, &env.Printer, q, *dead)
		})
	})
}

func printQueues(ctx context.Context, printer *cmdutil.Printer, s kv.KV, onlyDead bool) error {
	all, err := coord.ListQueues(ctx, s, "")
	if errors.Is(err, kv.ErrPermissionDenied) {
		return usererr.WithHint(err, "The list of the queues needs the permission to read all keys; 'concord queue ls NAME' shows one queue.")
	} else if err != nil {
		return err
	}
	queues := slices.DeleteFunc(append([]coord.QueueInfo{}, all...), func(q coord.QueueInfo) bool { return onlyDead && q.Dead == 0 })
	switch printer.Format {
	case "json":
		return output.PrintJSON(printer.Out, map[string]any{"queues": queues})
	case "jsonl":
		return output.PrintJSONLines(printer.Out, queues)
	}
	var rows [][]string
	for _, q := range queues {
		row := []string{output.Printable([]byte(q.Name))}
		for _, n := range []int64{q.Waiting, q.Running, q.Delayed, q.Dead, q.Failed, q.Running + q.IdleWorkers} {
			row = append(row, strconv.FormatInt(n, 10))
		}
		rows = append(rows, append(row, age(q.WaitingSince)))
	}
	return output.PrintTable(printer.Out, []string{"NAME", "WAITING", "RUNNING", "DELAYED", "DEAD", "FAILED", "WORKERS", "OLDEST"}, rows)
}

func age(since time.Time) string {
	if since.IsZero() {
		return "-"
	}
	return max(0, time.Since(since)).Round(time.Second).String()
}

func printJobs(ctx context.Context, printer *cmdutil.Printer, q *coord.Queue, onlyDead bool) error {
	var rows [][]string
	var workers []string // one for each row
	results := []jobResult{}
	for j, err := range q.Jobs(ctx) {
		switch {
		case err != nil:
			return err
		case onlyDead && j.State != coord.JobDead:
		case printer.Format == "table":
			rows, workers = append(rows, jobRow(&j)), append(workers, describeWorker(&j))
		default:
			r := jobResult{ID: j.ID, State: j.State, Attempts: j.Attempts, DelayMillis: j.Delay.Milliseconds(), Reason: j.Reason}
			r.Failed, r.Since, r.Worker = j.Failed, j.Since, j.Worker
			r.Data, r.DataBase64 = output.JSONText(j.Data)
			results = append(results, r)
		}
	}
	switch printer.Format {
	case "json":
		return output.PrintJSON(printer.Out, map[string]any{"jobs": results})
	case "jsonl":
		return output.PrintJSONLines(printer.Out, results)
	}
	header := []string{"ID", "STATE", "ATTEMPTS", "RETRY IN", "DATA", "REASON"}
	if slices.ContainsFunc(workers, func(worker string) bool { return worker != "" }) {
		header = append(header, "WORKER")
		for i := range rows {
			rows[i] = append(rows[i], output.OrDash(workers[i]))
		}
	}
	return output.PrintTable(printer.Out, header, rows)
}

// describeWorker returns who runs a job and for how long, or "" if that is unknown.
func describeWorker(j *coord.JobInfo) string {
	if j.State != coord.JobRunning || j.Since.IsZero() {
		return ""
	}
	return strings.TrimSpace(output.ReplaceUnprintable(j.Worker) + " for " + age(j.Since))
}

// shownData is the number of bytes of a job that a table shows.
const shownData = 40

func jobRow(j *coord.JobInfo) []string {
	delay, data := "-", output.Printable(j.Data[:min(len(j.Data), shownData)])
	if j.State == coord.JobDelayed {
		delay = j.Delay.Round(time.Second).String()
	}
	if len(j.Data) > shownData {
		data += "…"
	}
	return []string{
		output.Printable([]byte(j.ID)), string(j.State), strconv.FormatInt(j.Attempts, 10), delay, output.OrDash(data),
		output.OrDash(output.ReplaceUnprintable(j.Reason)),
	}
}

func newQueueRetryCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "retry NAME [ID]...", Short: "Put dead letters back into their queue",
		Long: "Put dead letters back into the queue NAME, and print their number. Their attempts are counted from the start.\n" +
			"For the ID of a delayed job, the command ends the delay.",
		Example: "  concord queue retry mails --all\n  concord queue retry mails 4NZ7RUOGDTTJKQ2XSWMB5AHC3E", Args: cobra.MinimumNArgs(1),
		Annotations: cmdutil.Properties(cmdutil.Writes, cmdutil.AnyMember),
	}
	all := cmd.Flags().Bool("all", false, "retry all dead letters")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if *all == (len(args) > 1) {
			return usererr.Usage(errors.New("specify either IDs or --all; nothing was done"),
				"'concord queue ls "+quote.Shell(args[0])+" --dead' lists the IDs.")
		}
		return withQueue(ctx, env, args[0], func(ctx context.Context, q *coord.Queue) error {
			jobs, err := selectJobs(ctx, q, args[0], args[1:], checkFailed)
			if err != nil {
				return err
			}
			retried := 0
			for _, j := range jobs {
				if err := q.Retry(ctx, j); err == nil {
					retried++
				} else if !errors.Is(err, coord.ErrNotFailed) { // otherwise the job is already back in the queue
					return fmt.Errorf("retry the job %s, after %d of %d jobs: %w", output.Printable([]byte(j.ID)), retried, len(jobs), err)
				}
			}
			return env.PrintValue(map[string]any{"queue": args[0], "retried": retried}, strconv.Itoa(retried))
		})
	})
}

func checkFailed(j *coord.JobInfo) error {
	if j.State == coord.JobDead || j.State == coord.JobDelayed {
		return nil
	}
	return fmt.Errorf("the job %s is %s; nothing was done: %w", output.Printable([]byte(j.ID)), j.State, coord.ErrNotFailed)
}

// selectJobs returns the jobs with the given IDs, each of which must pass check. If ids is empty,
// it returns all dead letters.
func selectJobs(
	ctx context.Context, q *coord.Queue, name string, ids []string, check func(*coord.JobInfo) error,
) (jobs []coord.JobInfo, _ error) {
	found := map[string]bool{}
	for _, id := range ids {
		found[id] = false
	}
	for j, err := range q.Jobs(ctx) {
		_, named := found[j.ID]
		switch {
		case err != nil:
			return nil, err
		case named:
			if err := check(&j); err != nil {
				return nil, err
			}
			found[j.ID], jobs = true, append(jobs, j)
		case len(ids) == 0 && j.State == coord.JobDead:
			jobs = append(jobs, j)
		}
	}
	if missing := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return found[id] }); len(missing) > 0 {
		err := kv.Errorf(kv.NotFound, "the queue has no job %s; nothing was done", output.ReplaceUnprintable(strings.Join(missing, ", ")))
		return nil, usererr.WithHint(err, "'concord queue ls "+quote.Shell(name)+"' lists the IDs.")
	}
	return jobs, nil
}
