package cluster

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon/recovery"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/kv"
)

func newClusterRecoverCommand(std cmdutil.Streams) *cobra.Command {
	printer := cmdutil.NewPrinter(std)
	opts := recovery.Options{Secret: os.Getenv(envvar.Secret)}
	cmd := &cobra.Command{
		Use: "recover [DIR]", Short: "Form a new cluster from the data directory of one member",
		Long: "Form a cluster of one member from a data directory. Use this command if the quorum of the\n" +
			"cluster is permanently lost, or if the directory is damaged and no other member has the\n" +
			"data. The member must be stopped.\n\n" +
			"Without --yes the command changes nothing. It prints the contents of the directory, what\n" +
			"would be retained, and what can be lost. Of several survivors, recover the one whose last\n" +
			"write has the highest term, and then the highest index. The command also says whether the\n" +
			"scheduled backups are newer.\n\n" +
			"If the directory is not damaged, it keeps its cluster ID and member ID, and all other\n" +
			"members are removed from the cluster. They can join as new members. They may have used\n" +
			"higher revisions, so the revision increases as after a restore. Only the history, if it is\n" +
			"on, still contains the old revisions.\n\n" +
			"The command first asks the other members, and refuses if one of them has a leader. If the\n" +
			"old cluster has a leader later, both sides report the conflict, and the recovered cluster\n" +
			"rejects writes until you follow 'Choose between two clusters' in guides/repair.md.\n\n" +
			"If the directory is damaged, it is renamed to DIR.aside-1. The newest valid snapshot and\n" +
			"the log entries after it, up to the first missing one, become a new cluster in DIR.\n\n" +
			"If the cluster still has a quorum, do not use this command for a damaged member. Start it\n" +
			"with 'concord serve --rejoin'.",
		Example:     "  concord cluster recover data\n  concord cluster recover data --yes",
		Annotations: cmdutil.Properties(cmdutil.SingleValue("data-dir", "secret-file")),
	}
	cmd.Flags().BoolVar(&opts.Confirmed, "yes", false, "run the recovery")
	cmd.Flags().BoolVar(&opts.Force, "force", false, "with --yes, recover although the old cluster has a leader, or its state is unknown")
	cmd.Flags().StringVar(&opts.SecretFile, "secret-file", "",
		"file with the cluster secret, to ask members whose client addresses are unreachable (default: $"+envvar.Secret+")")
	cmd.Flags().BoolVar(&opts.KeepRevision, "keep-revision", false,
		"keep the revision and the old revisions of an undamaged directory; revisions and fencing tokens can then repeat")
	return cmdutil.DataDirCommand(printer, cmd, func(dir string) error {
		result, err := recovery.Run(cmd.Context(), dir, opts)
		if err != nil && os.Getenv("POD_NAME") != "" {
			return usererr.WithHint(err, "In a pod of the Helm chart, begin with 'concord pod recover --dry-run'.")
		} else if err != nil {
			return err
		}
		r := recoveryResult{result}
		return printer.PrintValue(r.json(dir), strings.TrimSuffix(r.text(dir), "\n"))
	})
}

// recoveryResult formats the result of a recovery or of its preview.
type recoveryResult struct{ recovery.Result }

func (r *recoveryResult) json(dir string) map[string]any {
	damage, others := []string{}, []string{}
	for _, d := range r.Damage {
		damage = append(damage, d.Error())
	}
	for _, m := range r.Others {
		others = append(others, m.Name)
	}
	result := map[string]any{
		"data_dir": dir, "done": r.Done, "damage": damage, "removed_members": others, "set_aside": r.RenamedTo,
		"member": kv.MemberID(r.Member.ID).String(), "cluster": kv.ClusterID(r.Member.ClusterID).String(),
		"snapshot": r.Snapshot, "log_last": r.Last, "revision": int64(r.Status.Revision), "keys": r.Status.Keys,
		"tokens": append([]string{}, r.Tokens...), "users": append([]string{}, r.Users...),
		"issuers": append([]string{}, r.Issuers...), "rules": append([]string{}, r.Rules...),
		"members_with_leader": r.InState(member.PeerWithLeader), "members_in_unknown_state": r.InState(member.PeerUnknown),
		"log_term": r.Term,
	}
	if !r.LastWrite.IsZero() {
		result["last_write"] = r.LastWrite.UTC()
	}
	switch b := r.Backups; {
	case b.Destination == "":
	case b.Err != nil:
		result["backups"] = map[string]any{"destination": b.Destination, "error": b.Err.Error()}
	default:
		result["backups"] = map[string]any{
			"destination": b.Destination, "newer": b.Newer, "log_term": b.End.Term, "log_last": b.End.Last, "until": b.End.To,
		}
	}
	return result
}

func (r *recoveryResult) text(dir string) string {
	var b strings.Builder
	name := r.Member.Name
	if r.Member.ID != 0 {
		fmt.Fprintf(&b, "member     %v (%s) of cluster %v\n", kv.MemberID(r.Member.ID), name, kv.ClusterID(r.Member.ClusterID))
	}
	for _, m := range r.Others {
		fmt.Fprintf(&b, "other      %v (%s) at %s\n", m.ID, m.Name, strings.Join(m.PeerAddrs, ", "))
	}
	for state, text := range []string{
		member.PeerUnknown: "in an unknown state", member.PeerWithoutLeader: "without a leader", member.PeerWithLeader: "with a leader",
	} {
		if names := r.InState(member.PeerState(state)); len(names) > 0 && text != "" {
			fmt.Fprintf(&b, "running    %s, %s\n", strings.Join(names, ", "), text)
		}
	}
	if r.Member.Left {
		b.WriteString("removed    this member had left its cluster, so another directory probably has newer data\n")
	}
	for _, d := range r.Damage {
		fmt.Fprintf(&b, "damage     %v\n", d)
	}
	fmt.Fprintf(&b, "last write %s\nbackups    %v\n", recovery.Position(&r.Salvaged), r.Backups)
	fmt.Fprintf(&b, "retained   snapshot at index %d, log up to index %d: %d keys at revision %d\n", r.Snapshot,
		r.Last, r.Status.Keys, int64(r.Status.Revision))
	switch {
	case len(r.Damage) > 0:
		b.WriteString("lost       the data in the damaged part, which can include acknowledged writes\n")
	case len(r.Others) > 0:
		b.WriteString("lost       entries that only the other members have, which can include acknowledged writes\n" +
			"           Uncommitted entries of this member can become committed\n")
	}
	if len(r.Damage)+len(r.Others) > 0 && len(r.Lines()) > 0 {
		fmt.Fprintf(&b, "access     %s\n"+
			"           Repeat any revocation that may be lost, and revoke the tokens of the lost machines\n", strings.Join(r.Lines(), ", "))
	}
	removedOrDiverged := r.Member.Left || r.Member.DataMismatch
	switch {
	case !r.Done && len(r.Damage) > 0: // the damaged part can also contain further members
		fmt.Fprintf(&b, "Nothing was changed. If other members have a quorum, start this member as before, with --rejoin: no data is lost.\n"+
			"A backup can contain more data: 'concord backup verify FILE -o json' prints its term and index.\n"+
			"Otherwise, 'concord cluster recover %s --yes' renames the directory and forms a new cluster from the retained data.\n", dir)
	case !r.Done && len(r.InState(member.PeerWithLeader)) > 0:
		b.WriteString("Nothing was changed. The cluster still has a leader, so no recovery is necessary.\n")
	case !r.Done && len(r.Others) > 0:
		fmt.Fprintf(&b, "Nothing was changed. If a quorum of the members can still be started, start them: no data is lost.\n"+
			"Otherwise, 'concord cluster recover %s --yes' removes the other members.\n", dir)
	case !r.Done && removedOrDiverged:
		fmt.Fprintf(&b, "Nothing was changed. This member was removed from its cluster, or its data differed from that of the others.\n"+
			"'concord cluster recover %s --yes' lets it continue with this data.\n", dir)
	case !r.Done:
		fmt.Fprintf(&b, "Nothing was changed, and no recovery is necessary. Start the member %s\n", startAsBefore)
	case r.RenamedTo != "":
		fmt.Fprintf(&b, "%s contains the new cluster %v. The old directory is now %s. Start the member %s\n",
			dir, r.Plan.Cluster, r.RenamedTo, startAsBefore)
		if r.Member.ClusterName != "" {
			b.WriteString("Then run 'concord login --refresh' for each profile, to accept the new cluster ID.\n")
		}
	default:
		fmt.Fprintf(&b, "%s now contains a cluster of one member. Start it %s\n", dir, startAsBefore)
	}
	if r.Backups.Newer && len(r.InState(member.PeerWithLeader)) == 0 {
		fmt.Fprintln(&b, recovery.RestoreAdvice)
	}
	return b.String()
}

// startAsBefore names no command, because the settings of a member are not in its data directory.
// Without its peers and its secret, the member would not notice a second cluster.
const startAsBefore = "as before, with the same settings: start its service, " +
	"or repeat its 'concord init --start', 'concord join', 'concord serve' or 'concord etcd'."
