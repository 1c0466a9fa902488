package pod

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cli/backupinput"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon/backupsource"
	"github.com/concord-kv/concord/internal/daemon/recovery"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

const generationHelp = "The other pods then join the new cluster by themselves. All volumes keep their previous data."

func newRestoreCommand(std cmdutil.Streams) *cobra.Command {
	var source backupsource.Options
	cmd := &cobra.Command{
		Use: "restore SOURCE", Short: "Replace the cluster with a backup", Args: cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.SingleValue("cluster-id", "s3-ca", "s3-credentials")),
		Long:        "Restore a backup file, standard input (-), or a destination of scheduled backups in this pod.\n" + generationHelp,
		Example:     "  concord pod restore - < monday.backup\n  concord pod restore s3://backups/prod --at 14:05",
	}
	source.AddRestoreFlags(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		p, err := findPod()
		if err != nil {
			return err
		}
		source.Machine = &backupsource.Machine{Pod: true}
		return p.startGeneration(cmd.Context(), std, func(_, dir string) error {
			_, err := backupinput.Restore(std, &source, args[0], dir, kv.Member{Name: p.name})
			return err
		})
	}
	return cmd
}

func newRecoverCommand(std cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use: "recover", Short: "Replace a cluster that has lost its majority with the data of this pod", Args: cobra.NoArgs,
		Long: "Form a cluster from the volume of this pod. Writes that only other members have are lost.\n" + generationHelp +
			"\nIn the mode etcd, the command changes the data of this pod, and you add the other pods.",
		Example: "  concord pod recover --dry-run\n  concord pod recover", Annotations: cmdutil.Properties(cmdutil.SingleValue("data-dir")),
	}
	force := cmd.Flags().Bool("force", false, "recover although the cluster works, or its state is unknown")
	previous := cmd.Flags().Bool("previous", false, "use the data from before the last restore or recovery")
	chosen := cmd.Flags().String("data-dir", "", "use this older data; 'concord pod prune' lists the directories, the oldest first")
	dryRun := cmd.Flags().Bool("dry-run", false, "only print the last write, and whether the backups are newer; the member restarts")
	cmd.MarkFlagsMutuallyExclusive("previous", "data-dir")
	source := func(current string) string {
		if *previous {
			return previousDir(current)
		}
		return cmp.Or(*chosen, current)
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		p, err := findPod()
		if err != nil {
			return err
		}
		if ready, err := p.ask(cmd.Context(), probePort, "/readyz"); (len(ready) > 0 || err != nil) && !*force {
			action := "replace the cluster"
			if *dryRun {
				action = "restart this member for a preview"
			}
			return usererr.WithHint(kv.Errorf(kv.FailedPrecondition, "%v; nothing was changed", cmp.Or(err, errors.New("the cluster works"))),
				"A single pod with lost data copies it from the others. To "+action+" nevertheless, add --force.")
		}
		if *dryRun {
			return whilePaused(cmd.Context(), func() error { return previewRecovery(cmd.Context(), std, source) })
		}
		if isModeEtcd() && !*previous && *chosen == "" {
			return whilePaused(cmd.Context(), func() error { return p.recoverInPlace(cmd.Context(), std) })
		}
		return p.startGeneration(cmd.Context(), std, func(from, dir string) error {
			return p.recover(cmd.Context(), std, source(from), dir)
		})
	}
	return cmd
}

var errNoData = usererr.WithHint(kv.Errorf(kv.NotFound, "this pod has no such data; nothing was changed"),
	"Run the command in a pod whose volume has survived, or restore a backup.")

func hasData(dir string) bool {
	snapshots, _ := filepath.Glob(dir + "/snap/*.snap") // the pattern is valid
	return dir != "" && len(snapshots) > 0
}

func (p pod) recover(ctx context.Context, std cmdutil.Streams, from, dir string) error {
	if !hasData(from) {
		return errNoData
	}
	var found backup.Salvaged
	_, err := backup.RestoreState(dir, func() (state *backup.State, err error) {
		state, found, err = backup.LoadDirectory(from)
		return state, err
	}, backup.Plan{Members: []kv.Member{{Name: p.name}}, Now: time.Now()})
	if err != nil {
		return err
	}
	fmt.Fprintf(std.Err, "recovered %d keys of revision %d\nRepeat any recent revocation of: %s\n",
		found.Status.Keys, found.Status.Revision, strings.Join(found.Lines(), ", "))
	describeSource(ctx, std.Err, from, &found)
	return nil
}

// previewRecovery describes the directory that source selects. The member must be stopped.
func previewRecovery(ctx context.Context, std cmdutil.Streams, source func(current string) string) error {
	generation, err := readNumber(generationFile)
	if err != nil {
		return err
	}
	from := source(dataDir(generation))
	if !hasData(from) {
		return errNoData
	}
	state, found, err := backup.LoadDirectory(from)
	if err != nil {
		return err
	}
	state.Close()
	describeSource(ctx, std.Out, from, &found)
	return nil
}

// describeSource prints what an operator needs to choose between the pods and the backups.
func describeSource(ctx context.Context, w io.Writer, dir string, found *backup.Salvaged) {
	for _, damage := range found.Damage {
		fmt.Fprintln(w, "warning: later writes are lost:", damage)
	}
	backups := recovery.CompareBackups(ctx, dir, found, nil)
	fmt.Fprintf(w, "last write: %s\nbackups: %v\n", recovery.Position(found), backups)
	if backups.Newer {
		fmt.Fprintln(w, recovery.RestoreAdvice)
	}
}

// startGeneration starts a new generation of the cluster, which is the result of a restore or
// recovery. It calls create to write the new data, and then waits until the other pods have joined.
func (p pod) startGeneration(ctx context.Context, std cmdutil.Streams, create func(current, next string) error) error {
	if isModeEtcd() {
		return usererr.Usage(errors.New("this command needs the mode serve"),
			"The reference of the Helm chart has the steps for the mode etcd.")
	}
	if os.Getenv("POD_MAINTENANCE") != "" {
		return usererr.Usage(errors.New("no member can start, because maintenance is true; nothing was changed"),
			"Run 'helm upgrade' with --reuse-values --set maintenance=false, and repeat this command.")
	}
	if err := p.checkOthersCanFollow(ctx); err != nil {
		return err
	}
	// Stop this pod's member while the restored or recovered data is written, to free memory. If
	// the write fails, the member restarts with its old data.
	if err := whilePaused(ctx, func() error { return p.createGeneration(ctx, create) }); err != nil {
		return err
	}
	return p.awaitOthers(ctx, std)
}

const generationPortHint = "Network policies and a service mesh must permit the TCP port " + generationPort + " between the pods."

// checkOthersCanFollow checks that all running pods can switch to the restored or recovered
// cluster. A pod that does not notice the new cluster would keep running the old one.
func (p pod) checkOthersCanFollow(ctx context.Context) error {
	cutOff, _, err := p.podsWhere(ctx, func(ip string) bool {
		responds := func(port string) bool { return memberResponds(net.JoinHostPort(ip, port)) }
		runs := func() bool { return slices.ContainsFunc([]string{clientPort, probePort, peerPort}, responds) }
		return p.generationOf(ip) < 0 && runs() && p.generationOf(ip) < 0 // the pod may have started after the first request
	})
	if err != nil {
		return fmt.Errorf("find the other pods: %w; nothing was changed", err)
	}
	if len(cutOff) == 0 {
		return nil
	}
	return usererr.WithHint(kv.Errorf(kv.FailedPrecondition,
		"the pods at %s would continue the old cluster, because they send no valid response on port %s; nothing was changed",
		strings.Join(cutOff, ", "), generationPort), generationPortHint+" All pods must have the same keys.")
}

// awaitOthers waits until every pod of the headless service is a ready member of the same restored
// or recovered cluster as this pod.
func (p pod) awaitOthers(ctx context.Context, std cmdutil.Streams) error {
	generation, err := readNumber(generationFile)
	if err != nil {
		return err
	}
	env := cmdutil.NewEnv(std)
	env.AddConnectionFlags(new(cobra.Command))
	missing := "not all pods have"
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end) && retry.Sleep(ctx, time.Second); {
		behind, pods, err := p.podsWhere(ctx, func(ip string) bool {
			return p.generationOf(ip) != generation || get("http://"+net.JoinHostPort(ip, probePort)+"/readyz?exclude=non_learner") == ""
		})
		if len(behind) > 0 {
			missing = "the pods at " + strings.Join(behind, ", ") + " have not"
			continue
		}
		status, _ := cmdutil.Call(ctx, env, (*client.Client).ClusterStatus) // after an error, the cluster does not count as serving
		if err == nil && status.Health.Serving && len(status.Members) >= pods {
			fmt.Fprintf(std.Out, "OK, the pods have joined: %d members. "+
				"'concord backup schedule' shows whether scheduled backups need a confirmation.\n", len(status.Members))
			return nil
		}
	}
	return usererr.WithHint(fmt.Errorf("the data is in place, but %s joined; they may still serve the old data", missing),
		"Do not repeat the command: a pod joins as soon as it reaches this one. See 'kubectl get pods -o wide'. "+generationPortHint)
}

// whilePaused makes the supervisor stop the member, and calls do. The member can start again after
// do has returned.
func whilePaused(ctx context.Context, do func() error) error {
	for _, path := range []string{pauseLock, runLock} {
		lock, err := awaitLock(ctx, path)
		if err != nil {
			return err
		}
		defer lock.Close()
	}
	return do()
}

func (p pod) createGeneration(ctx context.Context, create func(current, next string) error) error {
	current, err := readNumber(generationFile)
	if err != nil {
		return err
	}
	// Each restore or recovery gets a higher number, its generation. Use the current time for it,
	// so that it also exceeds the generations of unreachable pods.
	now, _ := strconv.ParseInt(time.Now().UTC().Format("20060102150405"), 10, 64)
	next := max(now, current+1, p.newestGeneration(ctx)+1)
	if err := cmp.Or(create(dataDir(current), dataDir(next)), ctx.Err()); err != nil {
		return errors.Join(err, os.RemoveAll(dataDir(next)))
	}
	return writeNumber(generationFile, next)
}

// olderDirs returns the data directories that restores or recoveries have replaced, oldest first.
func olderDirs(current string) []string {
	all, _ := filepath.Glob(dataDir(0) + "*") // the pattern is valid
	return slices.DeleteFunc(all, func(dir string) bool { return dir >= current || strings.Contains(dir, ".") })
}

// previousDir returns the newest of the replaced directories that has data, or "".
func previousDir(current string) string {
	for _, dir := range slices.Backward(olderDirs(current)) {
		if hasData(dir) {
			return dir
		}
	}
	return ""
}
