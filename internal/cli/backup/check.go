package backup

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/kv"
)

// NewCheckCommand returns the command 'concord check'.
func NewCheckCommand(std cmdutil.Streams) *cobra.Command {
	printer := cmdutil.NewPrinter(std)
	cmd := &cobra.Command{
		Use: "check [DIR]", Short: "Verify the data directory of a stopped member",
		Long: "Verify the data directory of a stopped member: its identity, log and snapshots, and the\n" +
			"state that they contain. It also reports damage in the journal of the history, which does not\n" +
			"prevent a start and does not change the exit code. The command changes nothing.\n\n" +
			"If the directory is damaged, the command prints the file, the position and the next step,\n" +
			"and the exit code is 1. If the member is running, or if a newer version wrote the data,\n" +
			"the exit code is 4.",
		Example:     "  concord check data",
		Annotations: cmdutil.Properties(cmdutil.SingleValue("data-dir")),
	}
	return cmdutil.DataDirCommand(printer, cmd, func(dir string) error {
		defer childprocess.ExitOnSignal(nil)()
		report, err := backup.Check(dir)
		if err != nil && report.Member.ID == 0 && len(report.Damage) == 0 {
			return err // the directory could not be read
		}
		if printErr := printer.PrintValue(checkJSON(dir, &report, err), strings.TrimSuffix(checkText(dir, &report, err), "\n")); printErr != nil {
			return printErr
		}
		return err
	})
}

func checkJSON(dir string, r *backup.Report, err error) map[string]any {
	damage := []string{}
	for _, d := range r.Damage {
		damage = append(damage, d.Error())
	}
	journalDamage := []string{}
	for _, d := range r.Journal.Damage {
		journalDamage = append(journalDamage, d.Error())
	}
	return map[string]any{
		"data_dir": dir, "sound": err == nil, "damage": damage,
		"member": kv.MemberID(r.Member.ID).String(), "cluster": kv.ClusterID(r.Member.ClusterID).String(),
		"applied": r.Status.Applied, "revision": int64(r.Status.Revision),
		"hash": fmt.Sprintf("%016x", r.Status.Hash), "keys": r.Status.Keys,
		"log_first": r.Log.First, "log_last": r.Log.Last, "journal_files": r.Journal.Files, "journal_damage": journalDamage,
	}
}

func checkText(dir string, r *backup.Report, err error) string {
	var b strings.Builder
	if r.Member.ID != 0 {
		fmt.Fprintf(&b, "member     %v (%s) of cluster %v\n", kv.MemberID(r.Member.ID), r.Member.Name, kv.ClusterID(r.Member.ClusterID))
	}
	if r.Member.Left {
		fmt.Fprintln(&b, "           it was removed from the cluster, and does not run with this data again")
	}
	for _, s := range r.Snapshots {
		result := "valid"
		if s.Err != nil {
			result = s.Err.Error()
		}
		fmt.Fprintf(&b, "snapshot   at log index %d, %d bytes: %s\n", s.Index, s.Size, result)
	}
	if n := len(r.Log.Segments); n > 0 && r.Log.Last < r.Log.First {
		fmt.Fprintf(&b, "log        no readable entries in %d files\n", n)
	} else if n > 0 {
		fmt.Fprintf(&b, "log        entries %d to %d in %d files\n", r.Log.First, r.Log.Last, n)
		if r.Log.Torn {
			fmt.Fprintln(&b, "           the last write is incomplete after a crash; the member repairs this when it starts")
		}
	}
	if r.Status.Applied != 0 {
		fmt.Fprintf(&b, "state      applied index %d, revision %d, %d keys, hash %016x\n",
			r.Status.Applied, r.Status.Revision, r.Status.Keys, r.Status.Hash)
	}
	if j := &r.Journal; j.Files > 0 {
		fmt.Fprintf(&b, "journal    %d files of the history, %d damaged\n", j.Files, len(j.Damage))
		for _, d := range j.Damage {
			fmt.Fprintf(&b, "           %v\n", d)
		}
	}
	if err == nil && len(r.Journal.Damage) > 0 {
		fmt.Fprintln(&b, "The member can start. It restores the damaged records from its log or from other members, or reports them as a gap.")
	} else if err == nil {
		fmt.Fprintf(&b, "%s is valid\n", dir)
	}
	return b.String()
}
