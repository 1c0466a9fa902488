// Command concord runs Concord servers, reads and writes keys, and administers
// clusters.
//
// Each command has a function newXCommand, which defines its help and its flags.
// Results are written to standard output; errors, hints and log lines to standard
// error.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"

	"google.golang.org/grpc/grpclog"
)

func main() {
	args := commandArgs(os.Args)
	std, flush := stdio{in: os.Stdin, out: os.Stdout, err: os.Stderr}, func() {}
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	command := memberCommand(args)
	if command != "" {
		if command != "dev" {
			increaseTimerSlack() // first, because it may execute the program again
		}
		tuneRuntime()
		std, flush = memberOutput()
	} else {
		delayFirstCollection()
		if !signal.Ignored(syscall.SIGHUP) { // nohup ignores it
			signals = append(signals, syscall.SIGHUP) // a closed terminal: delete temporary files
		}
	}
	ctx, stop := signal.NotifyContext(context.Background(), signals...)
	context.AfterFunc(ctx, stop) // a second signal ends the program immediately
	discardGRPCLog()
	var background sync.WaitGroup
	if command != "" {
		background.Go(func() { releaseIdleMemory(ctx) })
	}
	code := run(ctx, args, std)
	stop()
	background.Wait()
	flush()
	os.Exit(code)
}

// memberCommand returns the command in args if it runs members (serve, etcd or dev), otherwise "".
func memberCommand(args []string) string {
	for _, name := range []string{"serve", "etcd", "dev"} {
		if !slices.Contains(args, name) {
			continue
		}
		if cmd, _, err := newRootCommand(stdio{}).Find(args); err == nil && cmd.CommandPath() == "concord "+name {
			return name
		}
	}
	return ""
}

// discardGRPCLog disables the log output of gRPC, unless GRPC_GO_LOG_SEVERITY_LEVEL is
// set. Invalid client requests could otherwise fill the log of a member.
func discardGRPCLog() {
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	}
}

type stdio struct {
	in       io.Reader
	out, err io.Writer
}

func run(ctx context.Context, args []string, std stdio) int {
	root := newRootCommand(std, args...)
	root.SetArgs(args)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return exitOK
	}
	var silent *exitCodeError
	if !errors.As(err, &silent) {
		fmt.Fprintf(std.err, "concord: %s\n", errorText(err))
		if hint := hintFor(err); hint != "" {
			fmt.Fprintf(std.err, "  %s\n", hint)
		}
	}
	return exitCode(err)
}
