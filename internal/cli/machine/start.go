package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/setup"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

const (
	// startTimeout is how long a command waits for the member that it has started as a system
	// service to become ready.
	startTimeout = time.Minute
	// voteTimeout is how long a command waits for the autopilot to promote the new member to a
	// voter.
	voteTimeout   = 20 * time.Second
	pollInterval  = 100 * time.Millisecond
	statusTimeout = 3 * time.Second
	// memoryInterval is the time between two calls of checkMemory.
	memoryInterval = 5 * time.Second
	// renewProfile is the advice for the user if the machine's connection profile is missing or
	// invalid.
	renewProfile = "stop the member and run 'concord join' with a new token of 'concord cluster invite'"
)

// started describes a member that this command has started, and that serves requests.
type started struct {
	settings *daemon.Settings
	client   *client.Client // with the profile of the machine
	status   client.ClusterStatus
	self     client.MemberStatus
}

// reportFunc prints the result of a command.
type reportFunc func(context.Context, *started) error

// start writes the member's remaining files and starts the member. It calls report() when the
// member is ready. Without a systemd service, it blocks until ctx ends.
func (m *machine) start(ctx context.Context, state *setup.State, report reportFunc) error {
	edited := state.Phase() == setup.NeedsFiles
	if edited {
		if err := m.Finish(state); err != nil {
			return usererr.WithHint(err, "Remove the cause, and repeat the command. It continues where it has stopped.")
		}
		m.removeLeftovers(state)
		if err := m.readSettings(true); err != nil {
			return err
		}
	}
	undo, err := m.saveChangedAddrs(state.Cluster) // m.settings already contains the new addresses from the flags
	if err != nil {
		return err
	}
	var failed bool
	m.unchanged = m.unchanged && undo == nil
	if m.Service {
		failed, err = m.runService(ctx, state, edited || undo != nil, report)
	} else {
		failed, err = m.runForeground(ctx, state, &m.settings, report)
	}
	if !failed || undo == nil {
		return err
	}
	// The member could not start with its new addresses, so restore the old ones.
	err = undoAddrs(undo, err)
	if m.Service { // start the service again, because it was stopped to change the addresses
		_ = setup.StartService(context.WithoutCancel(ctx), false) // err names the cause of a failure
	}
	return err
}

// removeLeftovers deletes the temporary copies of the keys and the root token that a killed run of
// this command has left.
func (m *machine) removeLeftovers(state *setup.State) {
	atomicfile.RemoveLeftovers(m.StateFile())
	atomicfile.RemoveLeftovers(m.ProfileFile(state.Cluster))
	keys, _ := os.ReadDir(m.KeysDir()) // the member reports an unreadable directory
	for _, key := range keys {
		atomicfile.RemoveLeftovers(filepath.Join(m.KeysDir(), key.Name()))
	}
}

// runService starts the systemd service, and waits until it is ready. It returns true and an error
// if the service has failed. It returns false and an error if the service is not ready yet, but
// keeps trying.
func (m *machine) runService(ctx context.Context, state *setup.State, restart bool, report reportFunc) (failed bool, _ error) {
	if err := setup.StartService(ctx, restart); err != nil {
		return true, err
	}
	err := m.await(ctx, state, &m.settings, report)
	return errors.Is(err, setup.ErrServiceFailed), err
}

// runForeground runs the member in this process until ctx ends. failed is true if the member has
// stopped with an error before it began to serve clients.
func (m *machine) runForeground(ctx context.Context, state *setup.State, s *daemon.Settings, report reportFunc) (failed bool, _ error) {
	if err := os.Chdir(m.Dir); err != nil {
		return true, err
	}
	process.TuneRuntime()
	_, stderr, flush := process.MemberOutput()
	defer flush()
	ctx, cancel := context.WithCancel(ctx)
	var background sync.WaitGroup
	defer background.Wait()
	defer cancel()
	background.Go(func() { process.ReleaseIdleMemory(ctx) })
	serving := make(chan struct{})
	s.OnServing = sync.OnceFunc(func() { close(serving) })
	background.Go(func() {
		select {
		case <-ctx.Done():
			return
		case <-serving: // before the member serves, another process could respond at its address
		}
		if err := m.await(ctx, state, s, report); err == nil {
			fmt.Fprintf(m.std.Out, "The member runs until you press Ctrl-C. For commands in another terminal, run: export %s=%s\n",
				envvar.Profile, quote.Shell(m.ProfileFile(state.Cluster)))
		} else if ctx.Err() == nil {
			clierr.Report(stderr, err) // the member continues to wait
		}
	})
	err := daemon.Serve(ctx, *s, daemon.ServeOptions{Stderr: stderr, ReloadOnHangup: cmdutil.ReloadOnHangup()})
	select {
	case <-serving:
		return false, err
	default:
		if err != nil {
			s.ReportFailedStart(ctx, err)
		}
		return err != nil, err
	}
}

// connect returns a client for the member of this machine.
func (m *machine) connect(state *setup.State, s *daemon.Settings) (*client.Client, error) {
	cfg, err := client.LoadProfile(m.ProfileFile(state.Cluster))
	if err != nil {
		return nil, err
	}
	cfg.Endpoints, cfg.Timeout = []string{localEndpoint(s.ClientAddr)}, statusTimeout
	return client.New(cfg)
}

// checkMemory returns an error if the data does not fit into the memory of this machine's member.
// It asks the other members, because a member without data serves no status.
func (m *machine) checkMemory(ctx context.Context, state *setup.State, s *daemon.Settings) error {
	status, err := m.statusFromOthers(ctx, state, s)
	if err != nil {
		return nil // the caller continues to wait
	}
	for _, member := range status.Members {
		if member.Name != s.Name || member.Report == nil {
			continue
		}
		for _, problem := range member.Wrong {
			if problem.Name == "memory" && !problem.Minor {
				return kv.WithNextStep(kv.Errorf(kv.Unavailable, "%s was started, but is not ready: %s", s.Name, problem.Reason),
					"give the machine more memory, raise memory-limit if "+m.SettingsFile()+" sets it, and restart the member")
			}
		}
	}
	return nil
}

func (m *machine) statusFromOthers(ctx context.Context, state *setup.State, s *daemon.Settings) (status client.ClusterStatus, _ error) {
	cfg, err := client.LoadProfile(m.ProfileFile(state.Cluster))
	if err != nil {
		return status, err
	}
	cfg.Endpoints = slices.DeleteFunc(cfg.Endpoints, func(e string) bool { return strings.HasSuffix(e, localEndpoint(s.ClientAddr)) })
	if len(cfg.Endpoints) == 0 {
		return status, errors.New("the profile names no other member")
	}
	cfg.Timeout = statusTimeout
	c, err := client.New(cfg)
	if err != nil {
		return status, err
	}
	defer c.Close()
	return c.ClusterStatus(ctx)
}

// serviceIsReady reports whether the systemd service already runs a working member. It tests this
// by connecting with the client profile of this machine.
func (m *machine) serviceIsReady(ctx context.Context, state *setup.State) bool {
	if !m.Service || state.Phase() != setup.Complete {
		return false
	}
	c, err := m.connect(state, &m.settings)
	if err != nil {
		return false
	}
	defer c.Close()
	return (&started{client: c}).update(ctx) == nil
}

// await waits until the started member is ready. It then calls the function report, which prints
// the result of the command.
func (m *machine) await(ctx context.Context, state *setup.State, s *daemon.Settings, report reportFunc) error {
	c, err := m.connect(state, s)
	if err != nil {
		return usererr.WithHint(fmt.Errorf("the member was started, but its state is unknown: %w", err),
			"For a new profile, "+renewProfile+".")
	}
	defer c.Close()
	running := &started{settings: s, client: c}
	memoryChecked := time.Now()
	for deadline := time.Now().Add(startTimeout); ; {
		if err = running.update(ctx); err == nil {
			break
		}
		if !retry.Sleep(ctx, pollInterval) {
			return usererr.WithHint(ctx.Err(), "The service continues to start. 'systemctl status concord' shows its state.")
		}
		if m.Service {
			if err := setup.ServiceFailure(ctx); err != nil {
				return err
			}
		}
		if time.Since(memoryChecked) > memoryInterval {
			if err := m.checkMemory(ctx, state, s); err != nil {
				return err
			}
			memoryChecked = time.Now()
		}
		if time.Now().After(deadline) {
			return notReady(s, err)
		}
	}
	settled := time.Now().Add(voteTimeout)
	for (running.getsVote(ctx) || running.awaitsLinks()) && time.Now().Before(settled) && retry.Sleep(ctx, pollInterval) {
		_ = running.update(ctx) // after an error, the earlier status is reported
	}
	if err := ctx.Err(); err != nil {
		return usererr.WithHint(err, "The member runs. '"+m.command("cluster status")+"' shows its state.")
	}
	return report(ctx, running)
}

func notReady(s *daemon.Settings, cause error) error {
	addrs := strings.Join(s.JoinedPeerAddrs(s.Cluster.Join), ", ")
	next := "open " + portsText(s) + " in both directions, and check that a majority of the members runs; " +
		"the member keeps trying. If the other members cannot reach that address, repeat the command with --peer-addr"
	if kv.CodeOf(cause) == kv.Unauthenticated { // a member that has not received the data rejects a valid token too
		next = "if the token in the profile of this machine was revoked, " + renewProfile + ". Otherwise, " + next
	}
	if errors.Is(cause, concord.ErrClusterConflict) {
		next = kv.NextStep(cause) + "; for --rejoin or --keep-data, add 'rejoin: true' or 'keep-data: true' to the settings file, " +
			"and remove the line when all members have joined"
	}
	return kv.WithNextStep(kv.Errorf(kv.Unavailable, "the member was started with the peer address %s, but is not ready after %v: %v",
		addrs, startTimeout, cause), next)
}

// update fetches the cluster status from the newly started member. It returns an error unless that
// member is ready.
func (m *started) update(ctx context.Context) error {
	status, err := m.client.ClusterStatus(ctx)
	if err != nil {
		return err
	}
	return m.accept(status)
}

// accept returns an error unless status shows that the newly started member is ready. On success,
// it saves status in m.
func (m *started) accept(status client.ClusterStatus) error {
	at := slices.IndexFunc(status.Members, func(o client.MemberStatus) bool { return o.ID == status.Asked })
	if at < 0 || !status.Health.Serving || len(status.Members[at].PeerAddrs) == 0 || status.Members[at].Report == nil {
		return statusError(status.Health.Summary, status.Members...)
	}
	// Check the member itself too. Even in a healthy cluster, the leader may be unable to reach it.
	for _, problem := range status.Members[at].Wrong {
		stillServes := problem.Minor || problem.Name == "disk_space" // deletes work, and free the space
		if !stillServes {
			return statusError(problem.Reason, status.Members[at])
		}
	}
	m.status, m.self = status, status.Members[at]
	return nil
}

// statusError returns the error for a member that is not ready. If one of the members reports a
// conflict with a second cluster, the error has that member's description and advice. Otherwise its
// text is reason.
func statusError(reason string, members ...client.MemberStatus) error {
	for _, m := range members {
		if m.Report == nil {
			continue
		}
		for _, problem := range m.Wrong {
			if problem.Name == "cluster_conflict" && !problem.Minor {
				conflict := &kv.Error{Code: kv.FailedPrecondition, Message: problem.Reason, Err: concord.ErrClusterConflict}
				return kv.WithNextStep(conflict, problem.Next)
			}
		}
	}
	return errors.New(reason)
}

// getsVote reports whether the member is a learner that the autopilot will promote to a voter, even
// if no further machine joins.
func (m *started) getsVote(ctx context.Context) bool {
	if !m.self.Learner || m.self.NeverVote || m.self.Demoted {
		return false
	}
	pilot, err := m.client.Autopilot(ctx)
	learners, replaces := 0, false
	for _, o := range m.status.Members {
		if o.Learner && o.Answered && !o.NeverVote && !o.Demoted {
			learners++
		}
		sharesAddr := slices.ContainsFunc(o.PeerAddrs, func(addr string) bool { return slices.Contains(m.self.PeerAddrs, addr) })
		replaces = replaces || !o.Learner && o.Name == m.self.Name && sharesAddr
	}
	voters := m.status.Health.Voters
	return err != nil || pilot.Enabled && (replaces || voters < pilot.Voters && learners > voters%2)
}

// awaitsLinks reports whether the voters seem to be still testing their connections to each other,
// as happens just after a learner is promoted.
func (m *started) awaitsLinks() bool {
	isAbsent := func(o client.MemberStatus) bool { return !o.Learner && !o.Answered }
	// If all voters respond, but the cluster survives fewer failures than their number allows,
	// assume that some connections between them are not tested yet.
	return m.status.Health.Survives < (m.status.Health.Voters-1)/2 && !slices.ContainsFunc(m.status.Members, isAbsent)
}
