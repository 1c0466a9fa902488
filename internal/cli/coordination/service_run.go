package coordination

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

const serviceRunHelp = `Run a program as an instance of the service NAME. The command registers the instance when its
port accepts connections, and renews the TTL while the program runs. After a crash of this
machine, the instance disappears when the TTL has passed. While the cluster is unavailable, the
program starts all the same, and is registered later.

The command forwards signals to the program. After SIGINT, SIGTERM or SIGQUIT, the command first
deregisters the instance, so that clients send no new requests to a program that stops. It then
waits until the program and the processes that it started have ended.

The instance is also deregistered as soon as the program ends. If the program fails without such
a signal, the command stops the processes that it started. The instance then stays listed as down
for an hour, with the exit code and the end of the program's standard error.

The environment of the program contains CONCORD_SERVICE, CONCORD_SERVICE_ID,
CONCORD_SERVICE_ADDRESS and CONCORD_SERVICE_PORT.

The command returns the exit code of the program. Additional exit codes:
  6    the permission for the registration is missing
  126  the program cannot be executed
  127  the program was not found`

func newServiceRunCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	opts := instanceOptions{ttl: flagvalue.TTL(service.DefaultTTL)}
	var drain time.Duration
	var noPortCheck bool
	cmd := &cobra.Command{
		Use: "run NAME -- PROGRAM [ARG]...", Short: "Run a program and register it as an instance of a service",
		Long: serviceRunHelp, Example: "  concord service run web --port 8080 --tag v2 --ttl 10s -- ./web",
		Args:        cobra.ArbitraryArgs,
		Annotations: cmdutil.Properties(cmdutil.Writes, cmdutil.LongRunning),
	}
	opts.add(cmd.Flags(), std.Err)
	cmd.Flags().Var(&opts.ttl, "ttl", "time after which the instance disappears if this machine fails")
	cmd.Flags().Var(duration.Flag(&drain, 100*time.Millisecond), "drain",
		"time between the deregistration and the signal that stops the program")
	cmd.Flags().BoolVar(&noPortCheck, "no-port-check", false, "register without waiting for a TCP port; for UDP services")
	env.AddConnectionFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name, program, err := cmdutil.ProgramArgs(cmd, args)
		switch {
		case err != nil:
			return err
		case len(program) == 0:
			return usererr.Usage(errors.New("missing program; nothing was done"),
				"Write -- and the program after the flags, or use 'concord service register'.")
		case opts.ttl == 0 || drain < 0:
			return usererr.Usagef("invalid duration: --ttl must be at least %v, and --drain must not be negative", service.MinTTL)
		}
		in, err := opts.parse(cmd.Flags(), name)
		if err != nil {
			return err
		}
		defer childprocess.IgnoreReloads()()
		return env.WithClient(cmd.Context(), func(ctx context.Context, c *client.Client) error {
			s := &serviceProcess{profile: env.ProfileVariables(), std: std, client: c, requested: in, ttl: time.Duration(opts.ttl)}
			s.noPortCheck = noPortCheck
			if err := s.prepare(ctx); err != nil {
				return err
			}
			return s.run(ctx, program, drain)
		})
	}
	return cmd
}

// leaderWait is a short timeout for requests to the cluster. It keeps a cluster without a leader
// from blocking this command, for example before it starts the child process.
const leaderWait = 2 * time.Second

// prepare sets s.instance and checks that the cluster would accept its registration. It succeeds
// even if the cluster is unavailable. The service must start anyway, and can be registered later.
func (s *serviceProcess) prepare(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	members, err := s.client.Members(limited)
	if retry.Temporary(err) && ctx.Err() == nil {
		s.provisional = true
		s.instance, err = withAddress(ctx, io.Discard, s.client, s.requested, knownMembers(ctx, s.client))
		return err
	}
	if err != nil {
		return err
	}
	s.instance, err = withAddress(ctx, s.std.Err, s.client, s.requested, members)
	if err != nil {
		return err
	}
	checking, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	if err := service.DryRun(checking, s.client, s.instance); !canRetry(err) {
		return err
	}
	return nil
}

// awaitCluster waits until the cluster has a leader or ctx ends, and then sets the final address of
// the service instance.
func (s *serviceProcess) awaitCluster(ctx context.Context) error {
	s.report("the cluster is unavailable; the program starts, and is registered later")
	for reported := false; ; reported = true {
		members, err := s.client.Members(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			// Choose the service's final address, now that the member list shows which network to
			// use. Until now, the default was a guess, such as 127.0.0.1.
			s.provisional = false
			s.instance, err = withAddress(ctx, s.std.Err, s.client, s.requested, members)
			return err
		case !retry.Temporary(err):
			return err
		case !reported:
			s.report("cannot register the instance; retrying: %v", err)
		}
		retry.Sleep(ctx, time.Second)
	}
}

// knownMembers asks any reachable member for the addresses of all members. It returns nil if no
// member responds. It works even if the cluster has no leader.
func knownMembers(ctx context.Context, c *client.Client) (members []kv.Member) {
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	status, _ := c.ClusterStatus(ctx) // awaitCluster reports the error
	for _, m := range status.Members {
		members = append(members, kv.Member{PeerAddrs: m.PeerAddrs, ClientAddrs: m.ClientAddrs})
	}
	return members
}

// serviceProcess runs and registers the user's program for 'concord service run'.
type serviceProcess struct {
	std     cmdutil.Streams
	client  *client.Client
	ttl     time.Duration
	profile []string // variables that select the cluster of this command

	noPortCheck bool

	// The field requested is the service instance as given by the command-line flags. The field
	// instance is a copy with the defaults filled in.
	requested, instance service.Instance
	// provisional is true while the default address of the service instance is only a guess,
	// because the cluster has not been reachable yet.
	provisional bool
	// announced is the host and port of the service instance, as passed to the child process in
	// environment variables.
	announced string
}

// run runs the user's program, unless ctx is already canceled.
func (s *serviceProcess) run(ctx context.Context, program []string, drain time.Duration) error {
	cmd := s.command(program) // before keepRegistered, which can change the instance
	s.announced = s.instance.HostPort()
	endCapture, err := cmdutil.CaptureErrors(cmd)
	if err != nil {
		return err
	}
	// Run the child process with a context that outlives ctx, because a signal must not
	// terminate it before the deregistration.
	running, fail := context.WithCancelCause(context.WithoutCancel(ctx))
	defer fail(nil)
	registering, stop := context.WithCancel(running)
	// Check whether another process already listens on the service's port. If so, keepRegistered
	// waits before it registers the service. With --no-port-check, assume that the port is in use.
	portInUse, ended := s.noPortCheck || accepts(ctx, s.announced), make(chan bool)
	if portInUse && !s.noPortCheck {
		s.report("warning: another process already listens at %s, so the instance can be listed before its program is ready; "+
			"check --port", s.announced)
	}
	go func() {
		registered, err := s.keepRegistered(registering, portInUse)
		if err != nil {
			fail(err)
		}
		ended <- registered
	}()
	deregister := sync.OnceValue(func() bool {
		stop()
		return <-ended
	})
	withdraw := sync.OnceFunc(func() {
		if deregister() {
			time.Sleep(drain)
		}
	})
	status, err := childprocess.Run(running, cmd, childprocess.Options{
		Interrupted: ctx, Supervised: true, AnnouncesEnd: true, BeforeStop: withdraw, OnStopping: withdraw, OnExit: stop,
	})
	deregister()
	errorOutput := endCapture()
	if failed := context.Cause(running); failed != nil {
		return fmt.Errorf("register %s: %w", s.requested.Service, failed)
	}
	interruptedStart := err != nil && ctx.Err() != nil
	planned := status.StopRequested || interruptedStart
	if status.Code != 0 && !planned {
		s.reportCrash(ctx, status.Code, errorOutput)
	}
	return cmdutil.ProgramResult(ctx, s.std, program[0], status, err)
}

// reportCrash records in the cluster that the program has crashed. The deregistered instance then
// remains listed as down, so that the crash does not look like a planned stop.
func (s *serviceProcess) reportCrash(ctx context.Context, code int, errorOutput string) {
	if s.provisional {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaderWait)
	defer cancel()
	if err := service.ReportCrash(ctx, s.client, s.instance, "exit code "+strconv.Itoa(code), errorOutput); err != nil {
		s.report("the crash is not recorded: %v", err)
	}
}

func (s *serviceProcess) command(program []string) *exec.Cmd {
	in := &s.instance
	cmd := exec.Command(program[0], program[1:]...)
	cmd.Env = append(os.Environ(), envvar.Service+"="+in.Service, envvar.ServiceID+"="+in.ID,
		envvar.ServiceAddress+"="+in.Address, envvar.ServicePort+"="+strconv.Itoa(in.Port))
	cmd.Env = append(cmd.Env, s.profile...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = s.std.In, s.std.Out, s.std.Err
	return cmd
}

// listensElsewhere reports whether the service's address has changed, but the child process listens
// only on the old one. The service can then never be registered.
func (s *serviceProcess) listensElsewhere(ctx context.Context) bool {
	final := s.instance.HostPort()
	// Dial s.announced before the final address. In the opposite order, a child process that starts
	// listening on both between the two dials would seem to listen only on s.announced.
	return s.announced != final && accepts(ctx, s.announced) && !accepts(ctx, final) && ctx.Err() == nil
}

func accepts(ctx context.Context, hostPort string) bool {
	d := net.Dialer{Timeout: time.Second}
	conn, err := d.DialContext(ctx, "tcp", hostPort)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}

const (
	portPoll = 25 * time.Millisecond
	// portHint is the delay before the warning that the service's port accepts no connections.
	portHint = 5 * time.Second
	// bindTime is how long to wait before registering a service whose port another process already
	// uses. It gives the child process time to fail to bind the port, before we would replace the
	// other process's registration.
	bindTime = 500 * time.Millisecond
	// takeoverTime is how long to wait for another process that is registered as the same service
	// instance. If it is still there afterwards, we assume that it shares the port, and register
	// anyway.
	takeoverTime = 10 * time.Second
	// registerGrace is how long a running registration request may continue after this command was
	// told to stop.
	registerGrace = 5 * time.Second
)

// keepRegistered registers the instance when its port accepts connections, and deregisters the
// instance when ctx ends. It returns an error only if a retry cannot succeed.
func (s *serviceProcess) keepRegistered(ctx context.Context, portInUse bool) (registered bool, err error) {
	if s.provisional {
		if err := s.awaitCluster(ctx); err != nil || ctx.Err() != nil {
			return false, err
		}
	}
	wait := portPoll
	if portInUse {
		if retry.Sleep(ctx, bindTime) {
			s.awaitOtherProcess(ctx)
		}
		wait = 0
	}
	started, hinted, warned := time.Now(), false, false
	for ; retry.Sleep(ctx, wait) && ctx.Err() == nil; wait = min(portPoll+time.Since(started)/20, time.Second) {
		if !s.noPortCheck && !accepts(ctx, s.instance.HostPort()) {
			late := time.Since(started) > portHint
			if late && !portInUse && s.listensElsewhere(ctx) {
				return false, usererr.WithHint(fmt.Errorf("the program listens only at %s, which was chosen without the cluster, and not at %s",
					s.announced, s.instance.HostPort()), "Start the command again, or specify --address.")
			}
			if !hinted && late && ctx.Err() == nil {
				hinted = true
				s.report("not registered yet, because %s accepts no TCP connections; check --address and --port, "+
					"or use --no-port-check for a UDP service", s.instance.HostPort())
			}
			continue
		}
		// Let the request that registers the service continue for registerGrace after ctx is
		// canceled. An aborted request might still succeed on the server, and leave a registration
		// that this process cannot remove.
		registering, cancel := retry.WithGrace(ctx, registerGrace)
		r, err := register(registering, s.std, s.client, s.instance, s.ttl)
		cancel()
		switch {
		case err == nil:
			s.report("registered at %s", s.instance.HostPort())
			<-ctx.Done()
			if err := r.Close(ctx); err != nil {
				s.report("not deregistered, but the instance disappears in at most %v: %v", s.ttl, err)
			}
			return true, nil
		case ctx.Err() != nil:
		case !canRetry(err):
			return false, err
		case !warned:
			warned = true
			s.report("cannot register the instance; retrying: %v", err)
		}
	}
	return false, nil
}

// awaitOtherProcess waits up to takeoverTime for another process to give up its registration as
// this service instance. Registering at once would replace that registration, although our child
// process may yet fail because the port is in use.
func (s *serviceProcess) awaitOtherProcess(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, takeoverTime)
	defer cancel()
	same := func(in service.Instance) bool {
		return in.ID == s.instance.ID && in.HostPort() == s.instance.HostPort()
	}
	for now, err := range service.Watch(ctx, s.client, s.instance.Service) {
		if err != nil || !slices.ContainsFunc(now.Instances, same) {
			return
		}
	}
}

// canRetry reports whether to retry the registration of a service instance after err. An expired
// lease is no obstacle, because each attempt creates a new lease.
func canRetry(err error) bool {
	return retry.TemporaryOrFull(err) || errors.Is(err, kv.ErrLeaseNotFound)
}

func (s *serviceProcess) report(format string, args ...any) {
	fmt.Fprintf(s.std.Err, "service %s: %s\n", s.instance.Service, fmt.Sprintf(format, args...))
}
