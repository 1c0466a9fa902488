package coordination

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

const queueRemoveHelp = `Remove waiting jobs, delayed jobs or dead letters from the queue NAME, and print their number.
The queue still remembers an ID of 'concord queue add --id'.

Additional exit codes:
  3  the queue has no job with one of the IDs
  4  a worker has one of the jobs`

func newQueueRemoveCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "rm NAME ID...", Short: "Remove jobs that are not running", Long: queueRemoveHelp, Aliases: []string{"remove"},
		Example: "  concord queue rm mails order-7", Args: cobra.MinimumNArgs(2),
		Annotations: cmdutil.Properties(cmdutil.Writes, cmdutil.AnyMember),
	}
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		return withQueue(ctx, env, args[0], func(ctx context.Context, q *coord.Queue) error {
			jobs, err := selectJobs(ctx, q, args[0], args[1:], checkNotRunning)
			if err != nil {
				return err
			}
			for i, j := range jobs {
				if err := q.Remove(ctx, j); err != nil {
					return fmt.Errorf("remove the job %s, after %d of %d jobs: %w", output.Printable([]byte(j.ID)), i, len(jobs), err)
				}
			}
			return env.PrintValue(map[string]any{"queue": args[0], "removed": len(jobs)}, strconv.Itoa(len(jobs)))
		})
	})
}

func checkNotRunning(j *coord.JobInfo) error {
	if j.State != coord.JobRunning {
		return nil
	}
	err := kv.Errorf(kv.FailedPrecondition, "the job %s is running; nothing was done", output.Printable([]byte(j.ID)))
	return usererr.WithHint(err, "Wait for the end of the attempt, or stop its worker.")
}
