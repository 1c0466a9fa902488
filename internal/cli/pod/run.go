package pod

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon/process"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/kv"
)

const (
	// drainTime is how long a pod keeps accepting connections after the signal to stop. New
	// connections still arrive, because Kubernetes sends the signal before it removes the pod from
	// the Service.
	drainTime = 3 * time.Second
	// restartPause is the time between a failure of the member and its next start.
	restartPause = 10 * time.Second
	// killDelay limits the stop of the member for a restore or recovery, because the old cluster
	// serves its clients meanwhile. Kubernetes limits the stop of the pod.
	killDelay = 25 * time.Second
	poll      = 250 * time.Millisecond
)

func newRunCommand(std cmdutil.Streams) *cobra.Command {
	return &cobra.Command{
		Use: "run -- [ARG]...", Short: "Run the member of a pod; the chart uses this command",
		Long:    "Run 'concord ARG...', and stop it for a restore or recovery. Without arguments, only keep the pod running.",
		Example: "  concord pod run -- serve --cluster concord", Args: cobra.ArbitraryArgs, Annotations: cmdutil.Properties(cmdutil.LongRunning),
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := findPod()
			if err != nil {
				return err
			}
			return (&supervisor{pod: p, std: std, args: args}).run(cmd.Context())
		},
	}
}

// supervisor is the first process of a container. It keeps running when the member stops, so that
// an operator can repair the volume with 'kubectl exec'.
type supervisor struct {
	pod
	std  cmdutil.Streams
	args []string
}

func (s *supervisor) run(ctx context.Context) error {
	stop, err := serve(generationPort, s.serveGeneration)
	defer stop()
	if err = cmp.Or(err, checkKeysVersion()); err != nil {
		return err
	}
	for s.waitWhile(ctx, s.obstacle); ctx.Err() == nil; s.waitWhile(ctx, s.obstacle) {
		err := s.runMember(ctx)
		exit, exited := errors.AsType[*exec.ExitError](err)
		switch {
		case err == nil || ctx.Err() != nil:
		case !exited:
			return err
		case exit.ExitCode() < 0: // a signal, usually at the memory limit
			return fmt.Errorf("the member has ended: %w", err)
		case exit.ExitCode() == clierr.ExitUsage:
			return clierr.Exit(exit.ExitCode())
		default:
			limited, cancel := context.WithTimeout(ctx, restartPause)
			s.waitWhile(limited, func(context.Context) string { return "the member has failed, and restarts soon" })
			cancel()
		}
	}
	return nil
}

// waitWhile waits as long as the callback returns a reason why the member cannot start. Meanwhile,
// the Kubernetes probes see the pod as live, but not ready.
func (s *supervisor) waitWhile(ctx context.Context, obstacle func(context.Context) string) {
	stop, _ := serve(probePort, func(w http.ResponseWriter, r *http.Request) { // without the port, Kubernetes restarts the container
		if r.URL.Path != "/livez" {
			http.Error(w, "no member runs; see the log of the pod", http.StatusServiceUnavailable)
		}
	})
	defer stop()
	for last, reason := "", obstacle(ctx); reason != "" && ctx.Err() == nil; last, reason = reason, obstacle(ctx) {
		if reason != last {
			fmt.Fprintln(s.std.Err, "concord pod:", reason)
		}
		retry.Sleep(ctx, 2*poll)
	}
}

// obstacle returns why the member must not start yet, or "".
func (s *supervisor) obstacle(ctx context.Context) string {
	generation, _ := readNumber(generationFile) // runMember reports the error
	switch {
	case len(s.args) == 0:
		return "no member runs, because maintenance is true"
	case paused():
		return "the member is stopped for a restore or recovery"
	case backup.ClusterOf(dataDir(generation)) != 0:
	case s.args[0] == "etcd" && s.number > 0:
		// With 'concord etcd', every new cluster includes pod 0, so wait for that pod.
		if !memberResponds(s.set + "-0." + s.domain + ":" + probePort) {
			return "this pod has no data, and waits for the pod " + s.set + "-0"
		}
	default:
		// Wait until the Kubernetes headless service resolves. A pod without data needs DNS to find
		// an existing cluster.
		if _, err := net.DefaultResolver.LookupHost(ctx, s.domain); err != nil {
			return "this pod has no data, and waits until DNS resolves " + s.domain
		}
	}
	return ""
}

func paused() bool {
	lock, err := vfs.OS().Lock(pauseLock)
	if err == nil {
		_ = lock.Close() // nothing was written
	}
	return err != nil && exists(pauseLock)
}

// runMember runs the member as a child process until it exits. It returns nil if the supervisor
// itself has stopped the member.
func (s *supervisor) runMember(ctx context.Context) error {
	newest := s.newestGeneration(ctx)
	lock, err := awaitLock(ctx, runLock)
	if err != nil {
		return err
	}
	defer lock.Close()
	generation, err := readNumber(generationFile)
	if err == nil && newest > generation {
		fmt.Fprintf(s.std.Err, "concord pod: joining the restored or recovered cluster; older data remains in %s\n", dataDir(generation))
		generation, err = newest, writeNumber(generationFile, newest)
	}
	self, unknown := os.Executable()
	if err = cmp.Or(err, unknown); err != nil {
		return err
	}
	running, stop := retry.WithGrace(ctx, drainTime)
	defer stop()
	go func() {
		for retry.Sleep(running, poll) && !paused() {
		}
		stop()
	}()
	cmd := exec.CommandContext(running, self, s.args...)
	if s.args[0] == "serve" {
		cmd.Args = append(cmd.Args, s.moreFlags(generation)...)
		go s.revokeFormerTokens(running)
		go func() {
			for retry.Sleep(running, 2*time.Second) && s.newestGeneration(running) <= generation {
			}
			stop()
		}()
	}
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), process.ReleaseVariable+"="+s.domain)
	if os.Getenv(envvar.MoveClientsWithin) == "" {
		cmd.Env = append(cmd.Env, envvar.MoveClientsWithin+"="+os.Getenv(moveVariable))
	}
	if slices.Contains(cmd.Args, "--join-only") {
		cmd.Env = slices.DeleteFunc(cmd.Env, func(v string) bool { return strings.HasPrefix(v, expectVariable+"=") })
	}
	cmd.Cancel = func() error {
		podStays := ctx.Err() == nil
		if podStays {
			time.AfterFunc(killDelay, func() { _ = cmd.Process.Kill() }) // fails if the member has exited
		}
		return cmd.Process.Signal(syscall.SIGTERM)
	}
	err = cmd.Run()
	if running.Err() != nil {
		return nil
	}
	return cmp.Or(err, clierr.Exit(0))
}

// moveVariable contains the chart's value for --move-clients-within. The chart of 0.8.0 sets this
// variable instead of the variable of that setting.
const moveVariable = "POD_MOVE_CLIENTS_WITHIN"

// expectVariable names the environment variable with the number of replicas that was configured in
// the Helm chart. After 'kubectl scale', the real number of pods can differ from it.
var expectVariable = envvar.OfSetting("bootstrap-expect")

// moreFlags returns additional command-line flags for the member. They depend on the data in the
// pod's volume, and on the mounted TLS files.
func (s *supervisor) moreFlags(generation int64) (flags []string) {
	if generation != 0 {
		flags = append(flags, "--cluster="+s.set+suffix(generation), "--data-dir="+dataDir(generation))
	}
	expect, _ := strconv.Atoi(os.Getenv(expectVariable))
	if s.number == 0 && expect == 1 && os.Getenv(formedVariable) != "" && backup.ClusterOf(dataDir(generation)) == 0 {
		expect = 0
		fmt.Fprintln(s.std.Err, "concord pod: this pod has lost its data; start the other pods, or run 'concord pod restore'; "+
			"for an empty cluster, uninstall the release, delete all its volumes and the config map "+s.set+"-formed, and install it again")
	}
	if generation != 0 || s.number >= expect {
		flags = append(flags, "--join-only")
	}
	if !exists(tlsDir+"/tls.crt") && exists(tlsDir+"/ca.key") {
		return append(flags, "--tls-authority="+tlsDir, "--tls-hosts="+os.Getenv("POD_TLS_HOSTS"))
	} else if exists(tlsDir) {
		return append(flags, "--tls-cert="+tlsDir+"/tls.crt", "--tls-key="+tlsDir+"/tls.key")
	}
	return flags
}

func awaitLock(ctx context.Context, path string) (io.Closer, error) {
	for {
		if lock, err := vfs.OS().Lock(path); err == nil || !exists(path) || !retry.Sleep(ctx, poll/3) {
			return lock, err
		}
	}
}

// These environment variables let a pod detect outdated cryptographic keys. They are unset if the
// user provides the keys.
//   - POD_KEYS_VERSION is the Helm value keys.version.
//   - POD_NEWEST_KEYS_VERSION is the newest version ever published. It survives the loss of all
//     volumes.
const wantedKeysVariable, newestKeysVariable = "POD_KEYS_VERSION", "POD_NEWEST_KEYS_VERSION"

// checkKeysVersion returns an error if the pod's Kubernetes secret contains outdated cryptographic
// keys, for example after a Helm rollback. The job 'concord pod keys' checks this too, but a
// failure of that job does not stop pods from mounting the secret.
func checkKeysVersion() error {
	used, err := readNumber(keysFile)
	given, unreadable := readNumber(keysDir + "/" + versionName)
	if err := cmp.Or(err, unreadable); err != nil {
		return err
	}
	wanted, _ := strconv.ParseInt(os.Getenv(wantedKeysVariable), 10, 64) // 0 without the variable
	newest, _ := strconv.ParseInt(os.Getenv(newestKeysVariable), 10, 64)
	if err := checkKeys(given, wanted, max(used, newest)); err != nil || given == used {
		return err
	}
	return writeNumber(keysFile, given)
}

// checkKeys checks the version number of the cryptographic keys in a Kubernetes secret. It rejects
// keys that are outdated or belong to another Helm release.
func checkKeys(given, wanted, newest int64) error {
	// A secret without a version number has version 1.
	given = max(given, 1)
	// Skip this check if no particular version was requested (wanted == 0).
	if wanted != 0 && given != wanted {
		return usererr.WithHint(fmt.Errorf("the secret for version %d of the keys belongs to another release", wanted),
			"The names of the releases differ only by -vN. Undo the change of keys.version, or use keys.secretName.")
	}
	if given < newest {
		return usererr.WithHint(errors.New("these keys were replaced, and must not be used again"),
			fmt.Sprintf("Run 'helm upgrade' with --set keys.version=%d, and then delete the pods that still fail.", newest))
	}
	return nil
}

// revokeFormerTokens revokes the root tokens that became obsolete when the cluster's cryptographic
// keys were replaced. It runs after each start, because restoring a backup can bring these tokens
// back.
func (s *supervisor) revokeFormerTokens(ctx context.Context) {
	data, _ := os.ReadFile(keysDir + "/" + formerName) // the first keys have no such file
	env := cmdutil.NewEnv(s.std)
	env.AddConnectionFlags(new(cobra.Command))
	for _, text := range strings.Fields(string(data)) {
		var id kv.TokenID
		hash, _ := hex.DecodeString(text) // an invalid ID is not found
		for copy(id[:], hash); ctx.Err() == nil; retry.Sleep(ctx, poll) {
			_, err := cmdutil.Call(ctx, env, func(c *client.Client, ctx context.Context) (kv.Header, error) { return c.RevokeAccessToken(ctx, id) })
			if err == nil || errors.Is(err, kv.ErrTokenNotFound) {
				break
			}
		}
	}
}
