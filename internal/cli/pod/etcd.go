package pod

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon/recovery"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// emptyPath is the HTTP path for finding pods without data. Such a pod responds with its own name.
const emptyPath = "/empty"

func isModeEtcd() bool { return !exists(keysDir + "/secret") }

// recoverInPlace turns the stopped member into a single-member cluster, in its existing data
// directory. It is for the Helm chart's "etcd" mode, in which the operator must add the other pods
// by hand.
func (p pod) recoverInPlace(ctx context.Context, std cmdutil.Streams) error {
	if !hasData(dataDir(0)) {
		return errNoData
	}
	self, err := os.Executable()
	if err := cmp.Or(err, p.checkOthersAreEmpty(ctx)); err != nil {
		return err
	}
	debug.FreeOSMemory() // free memory for the child process, which loads the data again
	cmd := exec.Command(self, "cluster", "recover", dataDir(0), "--yes", "--force")
	cmd.Stdout, cmd.Stderr = std.Err, std.Err
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("recover the data directory: %w", err)
	}
	fmt.Fprintln(std.Out, "OK. Do not run 'concord serve': this pod starts its member. Add the other pods with 'concord cluster add'.")
	return nil
}

// checkOthersAreEmpty returns an error unless the pods of all other members report that they have
// no data. A member with data could form a second cluster beside the one that this pod recovers. A
// pod that does not respond counts as having data.
func (p pod) checkOthersAreEmpty(ctx context.Context) error {
	state, found, err := backup.LoadDirectory(dataDir(0))
	if err != nil {
		return err
	}
	state.Close()
	empty, _ := p.ask(ctx, generationPort, emptyPath) // without DNS, no pod counts as empty
	var withData []string
	for _, m := range found.Others {
		if m.Name != "" && !slices.Contains(empty, m.Name) {
			withData = append(withData, m.Name)
		}
	}
	if withData == nil {
		return nil
	}
	return usererr.WithHint(kv.Errorf(kv.FailedPrecondition, "%s may still have data, and could form a second cluster; nothing was changed",
		cmdutil.NameList(withData)),
		fmt.Sprintf("The last write of this pod has %s. Backups: %v. "+
			"If the majority cannot return, keep the volume with the highest term, and then the highest index. "+
			"Delete the other volume claims and their pods, and wait until the new pods run.",
			recovery.Position(&found), recovery.CompareBackups(ctx, dataDir(0), &found, nil)))
}
