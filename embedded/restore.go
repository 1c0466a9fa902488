package embedded

import (
	"context"
	"os"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/daemon/backupsource"
	"github.com/concord-kv/concord/kv"
)

// Backup selects the state that [Restore] restores. Only Location is required.
type Backup struct {
	// Location is a backup file, or the directory or s3:// URL of scheduled backups.
	Location string
	// IdentityFile contains the private key for encrypted backups.
	IdentityFile string
	// At is the point in time to restore, if Location contains scheduled backups. It is rounded
	// down to a second. The zero value restores the newest state.
	At time.Time
	// NewestAccess restores the tokens, users and roles from the newest backup state, even if
	// [Backup.At] selects an earlier time for the data.
	NewestAccess bool
	// ClusterID selects a cluster, if Location has the scheduled backups of several. 'concord
	// backup ls' prints the IDs.
	ClusterID string
}

// args converts the options in b to command-line flags for 'concord backup restore'.
func (b Backup) args() (args []string) {
	if b.IdentityFile != "" {
		args = append(args, "--identity", b.IdentityFile)
	}
	if !b.At.IsZero() {
		args = append(args, "--at", b.At.Format(time.RFC3339))
	}
	if b.NewestAccess {
		args = append(args, "--newest-access")
	}
	if b.ClusterID != "" {
		args = append(args, "--cluster-id", b.ClusterID)
	}
	return args
}

// Restored is the result of [Restore].
type Restored struct {
	// Dir is the new data directory.
	Dir string
	// Status contains the number of keys and the revision of the new cluster.
	Status kv.Status
	// Report is a text for the operator. It has warnings about the backups, and says which
	// credentials are valid.
	Report string
}

// Restore creates the data directory of a new cluster from a backup, like 'concord backup restore'.
// Pass the options of [Run]; they determine the member's name and directory. The directory must be
// empty or missing. Package concord can also open it.
//
// First stop all members of the old cluster. Restore only one member and start it. Then start the
// others with empty directories.
func Restore(ctx context.Context, from Backup, opts ...Option) (Restored, error) {
	s, err := daemon.ForProgram(newConfig(opts).values)
	if err != nil {
		return Restored{}, explain(err)
	}
	name, dir, err := s.Locate()
	if err != nil {
		return Restored{}, explain(err)
	}
	source := backupsource.Options{Settings: s.Backups.StoreOptions()}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	source.AddRestoreFlags(flags)
	if err := flags.Parse(from.args()); err != nil {
		return Restored{}, err
	}
	var report strings.Builder
	std := backupsource.Streams{In: os.Stdin, Interactive: term.IsTerminal(int(os.Stdin.Fd())), Err: &report}
	restored, err := source.Restore(ctx, std, from.Location, dir, kv.Member{Name: name})
	return Restored{Dir: dir, Status: restored.Status, Report: report.String()}, explain(err)
}
