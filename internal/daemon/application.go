package daemon

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/sys/logqueue"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// Program describes an application that embeds a member. Package embedded documents its behaviour.
type Program struct {
	Main    func(context.Context, *concord.Node) error
	Logger  *slog.Logger // nil means standard error
	Options []concord.Option
}

// ServeProgram is like [Serve] for a member inside an application. It handles no signals, and sends
// nothing to systemd. The settings must come from [ForProgram].
func ServeProgram(ctx context.Context, s Settings, program Program) (err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	app := &application{Program: program, stop: stop}
	p := &memberProcess{log: program.Logger, systemd: new(process.Systemd), app: app}
	defer func() {
		if err != nil && app.node == nil {
			s.ReportFailedStart(ctx, err)
		}
	}()
	if p.log == nil {
		stderr := process.NewLogWriter(os.Stderr)
		defer stderr.Wait(time.Second)
		p.stderr = stderr
		if p.log, p.level, err = process.NewLogger(stderr, s.Log.Level, s.Log.Format); err != nil {
			return err
		}
	}
	p.log = logqueue.Wrap(p.log)
	defer logqueue.Flush(p.log)
	for _, name := range emptyVariables(&s) {
		p.log.Warn("an environment variable is empty, so it has no effect", "variable", name)
	}
	if err := p.prepare(&s); err != nil {
		return err
	}
	err = p.serve(ctx, s)
	if err == nil && app.node != nil {
		err = app.node.Stop() // the node is closed already; this returns the effect on the cluster
	}
	return errors.Join(app.err, err)
}

// application calls the main function of a Program, once for each start of the member.
type application struct {
	Program
	stop func()        // stops the member for good
	node *concord.Node // of the latest start
	err  error         // the result of Main
}

// forgetStart discards the results of the previous start of the member.
func (a *application) forgetStart() {
	a.node = nil
	a.err = nil
}

// after returns a task that runs enableAuth, and then the application's main function. The order
// matters: once the application has created a user or a token, authentication cannot be enabled
// automatically.
func (a *application) after(enableAuth process.Task, node *concord.Node) process.Task {
	a.node = node
	return func(ctx context.Context, srv *server.Server) error {
		if err := enableAuth(ctx, srv); err != nil {
			return err
		}
		for node.Ready(ctx) != nil { // an operator can end a quarantine or a conflict
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(time.Second):
			}
		}
		a.run(ctx, node)
		return nil
	}
}

// run calls the application's Main function, and then stops the member.
func (a *application) run(ctx context.Context, node *concord.Node) {
	err := a.Main(ctx, node)
	ended := hasEnded(ctx, node)
	reportsCancellation := ctx.Err() != nil && (errors.Is(err, ctx.Err()) || errors.Is(err, context.Cause(ctx)))
	reportsEnd := ended && (errors.Is(err, kv.ErrClosed) || errors.Is(err, kv.ErrUnavailable))
	// An error that only reports the shutdown is not a failure of the application.
	if !reportsCancellation && !reportsEnd {
		a.err = err
	}
	if !ended {
		a.stop()
	}
}

// hasEnded reports whether the member has ended, or is ending. It finds out by calling the member.
// Checking node.Done is not enough, because calls start to fail before that channel is closed.
func hasEnded(ctx context.Context, node *concord.Node) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	err := node.Responds(ctx)
	isOnlySlow := errors.Is(err, context.DeadlineExceeded)
	return err != nil && !isOnlySlow
}
