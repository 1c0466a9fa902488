package embedded

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Run runs a member, and calls work on a new goroutine when the member is ready. That needs a
// majority of the voters. The member stops when work returns. If work is nil, the member runs until
// ctx ends.
//
// The context of work ends with ctx. work must then return; until it does, it can use db with
// another context. It must not close db.
//
// The context of work also ends when the member fails. After some failures, the member repairs
// itself by joining the cluster again. Run then ignores the result of work, and calls it again with
// a new db. So create locks, watches and bindings inside work.
//
// Run returns the errors of work and of the member. The end of ctx is no error, and neither is
// 'concord cluster leave'. If the other copies have no majority without this one, the error matches
// [concord.ErrMajorityLost]. If the deadline of ctx passes before work was called, it matches
// [context.DeadlineExceeded].
func Run(ctx context.Context, work func(ctx context.Context, db *concord.Node) error, opts ...Option) error {
	c := newConfig(opts)
	s, err := daemon.ForProgram(c.values)
	if err != nil {
		s.ReportFailedStart(ctx, err)
		return explain(err)
	}
	pending := work != nil
	if work == nil {
		work = waitForStop
	}
	c.program.Main = func(ctx context.Context, db *concord.Node) error {
		pending = false
		return work(ctx, db)
	}
	err = daemon.ServeProgram(ctx, s, c.program)
	if pending && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = errors.Join(err, fmt.Errorf("the member was not ready in time, so the work has not started: %w", ctx.Err()))
	}
	return explain(err)
}

func waitForStop(ctx context.Context, _ *concord.Node) error {
	<-ctx.Done()
	return nil
}

// explain adapts an error about an invalid setting for applications that embed Concord, and so lack
// its command-line flags. It adds the code InvalidArgument and a hint on how to fix the setting. It
// returns other errors unchanged.
func explain(err error) error {
	if !usererr.IsUsage(err) {
		return err
	}
	hint := cmp.Or(usererr.UsageHint(err), "A flag --x-y is the environment variable CONCORD_X_Y.")
	return &kv.Error{Code: kv.InvalidArgument, Message: fmt.Sprintf("%v. %s", err, hint), Err: err}
}

// Option configures a member. It takes precedence over the environment.
type Option func(*config)

type config struct {
	values  map[string]string // by the name of the setting
	program daemon.Program
}

func newConfig(opts []Option) config {
	c := config{values: map[string]string{}}
	for _, opt := range opts {
		opt(&c)
	}
	return c
}

// Set sets any flag of 'concord serve', for example Set("env", "prod"), Set("no-console", "true")
// or Set("join", "a:2380,b:2380"). An unknown name or an empty value is an error. If two options
// set the same name, the last one counts.
func Set(name, value string) Option { return func(c *config) { c.values[name] = value } }

// Cluster sets the name of the cluster. Instances of the application with the same cluster name and
// secret form one cluster. Without a cluster name, the member runs as a standalone store.
func Cluster(name string) Option { return Set("cluster", name) }

// Name sets the name of this member. Each copy of the program needs its own name.
func Name(name string) Option { return Set("name", name) }

// Secret sets the cluster secret; see [concord.Secret].
func Secret(secret string) Option { return Set("secret", secret) }

// Logger sends the log of the member to l instead of standard error. l then decides the level and
// the format, so the settings log-level and log-format and the command 'concord log-level' do not
// apply.
func Logger(l *slog.Logger) Option { return func(c *config) { c.program.Logger = l } }

// Observe registers functions for the events of the member; see [concord.Observe].
func Observe(o observe.Observer) Option {
	return func(c *config) { c.program.Options = append(c.program.Options, concord.Observe(o)) }
}
