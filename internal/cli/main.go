// Package cli is the command line of Concord: the root command and the life cycle of the process.
//
// The commands are in the packages below, by topic. Each command has a function NewXCommand, which
// defines its help and its flags. Results are written to standard output; errors, hints and log
// lines to standard error.
package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/grpclog"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/etcd"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/cli/serve"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/sys/cmdline"
	"github.com/concord-kv/concord/internal/text/pasttime"
)

// Main runs the command in the arguments of this process, and returns its exit code. It does not
// return if Ctrl-C has cut the command short; see [cmdutil.CutShort].
func Main() int {
	childprocess.EnableGuard()
	cmdline.Hide()
	if zone, err := pasttime.Local(); err == nil && zone != time.Local && zone != time.UTC { // a command that needs the zone reports the error
		time.Local = zone
	}
	args := etcd.CommandArgs(os.Args)
	std, flush := cmdutil.Streams{In: childprocess.Input(os.Stdin), Out: os.Stdout, Err: os.Stderr}, func() {}
	std.Out, std.Err = output.Escaped(std.Out), output.Escaped(std.Err)
	root := newRootFor(args, std)
	cmd, _, _ := root.Find(args) // execute reports an unknown command
	if cmdutil.Has(cmd, cmdutil.RunsMembers) || cmdutil.Has(cmd, cmdutil.MayRunMember) {
		process.IncreaseTimerSlack()
	}
	if cmdutil.Has(cmd, cmdutil.RunsMembers) {
		process.TuneRuntime()
		std.In = os.Stdin
		std.Out, std.Err, flush = process.MemberOutput()
		root = newRootFor(args, std)
	}
	ctx, stop := signalContext(cmd)
	discardGRPCLog()
	var background sync.WaitGroup
	if cmdutil.Has(cmd, cmdutil.RunsMembers) {
		background.Go(func() { process.ReleaseIdleMemory(ctx) })
	}
	err := execute(ctx, root, args)
	code := clierr.Report(std.Err, err)
	interrupted := cmdutil.ReceivedSignal() == syscall.SIGINT
	stop()
	background.Wait()
	flush()
	if interrupted && cmdutil.CutShort(cmd, err) {
		cmdutil.DieFromInterrupt()
	}
	return code
}

// signalContext returns a context that is canceled when the process receives a signal such as
// SIGINT or SIGTERM.
func signalContext(cmd *cobra.Command) (ctx context.Context, stop func()) {
	if !cmdutil.Has(cmd, cmdutil.RunsMembers) {
		return childprocess.NotifyContext(context.Background())
	}
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	// Closing the terminal sends SIGHUP. Catch it, so that 'concord dev' can delete its data before
	// it exits. Under nohup, leave the signal ignored.
	if cmdutil.Has(cmd, cmdutil.Temporary) && !signal.Ignored(syscall.SIGHUP) {
		signals = append(signals, syscall.SIGHUP)
		// The shell and the kernel can each send SIGHUP. Keep catching it, so that the second
		// signal does not kill the process while it deletes its data.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	}
	ctx, stop = signal.NotifyContext(context.Background(), signals...)
	context.AfterFunc(ctx, stop) // a second signal ends the program immediately
	return ctx, stop
}

// discardGRPCLog disables the log output of gRPC, unless GRPC_GO_LOG_SEVERITY_LEVEL is
// set. Invalid client requests could otherwise fill the log of a member.
func discardGRPCLog() {
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	}
}

// Run runs the command in args, and returns its exit code.
func Run(ctx context.Context, args []string, std cmdutil.Streams) int {
	root := newRootFor(args, std)
	return clierr.Report(root.ErrOrStderr(), execute(ctx, root, args))
}

func execute(ctx context.Context, root *cobra.Command, args []string) error {
	if cmd, rest, err := root.Find(args); err == nil {
		if err := checkCommandName(cmd, rest); err != nil {
			return err
		}
	}
	root.SetArgs(args)
	cmd, err := root.ExecuteContextC(ctx)
	if cmd.CommandPath() == "concord serve" {
		serve.ReportInvalidArgs(ctx, args, err)
	}
	return cmdutil.NameProfile(cmd, cmdutil.ExplainInterruption(ctx, cmd, err))
}
