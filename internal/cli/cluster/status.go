package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

func newClusterStatusCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var upgrade bool
	cmd := &cobra.Command{
		Use: "status", Short: "Show the health of the cluster and of its members", Args: cobra.NoArgs,
		Long: "Show the health of the cluster and of its members. One member responds, after it has\n" +
			"waited up to one second for the status of the others. The first line contains the number\n" +
			"of available voters, and how many more can fail. Without a quorum the output can be\n" +
			"incomplete, and the exit code is 5.\n\n" +
			"  LAG       log entries that the member is missing, and the age of the oldest\n" +
			"  RTT       round-trip time from the leader\n" +
			"  LOG P99   99th percentile of the log write latency in the last minute\n" +
			"  MEMORY    resident memory of the process\n" +
			"  FREE      free disk space of the data directory\n" +
			"  UP        time since the member was started\n\n" +
			"If a member runs another version than this program, the last two lines describe a rolling\n" +
			"upgrade: whether the next member can be replaced now, and whether an upgrade to this program\n" +
			"can be undone. Before an upgrade, run this command with the new program.\n\n" +
			"The format value prints only the first line, and jsonl one line per member.",
	}
	cmd.Flags().BoolVar(&upgrade, "upgrade", false, "always print the lines about an upgrade, for example for a rolling restart")
	return env.Command(cmd, cmdutil.TableFormats, func(ctx context.Context, _ []string) error {
		s, err := cmdutil.Call(ctx, env, (*client.Client).ClusterStatus)
		if err != nil {
			return err
		}
		if err := printStatus(&env.Printer, &s, upgrade || hasOtherVersion(&s, concord.Version)); err != nil {
			return err
		}
		if !s.Health.Serving {
			return clierr.Exit(clierr.ExitUnavailable)
		}
		return nil
	})
}

func printStatus(printer *cmdutil.Printer, s *client.ClusterStatus, upgrade bool) error {
	advice := adviseUpgrade(s, concord.FeatureLevel)
	switch printer.Format {
	case "json":
		return output.PrintJSON(printer.Out, struct {
			*client.ClusterStatus
			Upgrade upgradeAdvice `json:"upgrade"`
		}{s, advice})
	case "jsonl":
		return output.PrintJSONLines(printer.Out, s.Members)
	case "value":
		_, err := fmt.Fprintln(printer.Out, quote.Text(s.Health.Summary))
		return err
	}
	fmt.Fprintln(printer.Out, quote.Text(s.Health.Summary))
	printZones(printer.Out, s.Zones)
	for _, note := range s.Health.Notes {
		fmt.Fprintf(printer.Out, "  %s\n", quote.Text(note))
	}
	if s.Health.Next != "" {
		fmt.Fprintf(printer.Out, "  next: %s\n", quote.Text(s.Health.Next))
	}
	fmt.Fprintln(printer.Out)
	rows, members := make([][]string, len(s.Members)), make([]client.MemberInfo, len(s.Members))
	for i := range s.Members {
		rows[i], members[i] = statusRow(s, &s.Members[i]), s.Members[i].Member
	}
	header := addPlacement([]string{"NAME", "ROLE", "LAG", "RTT", "LOG P99", "MEMORY", "FREE", "VERSION", "UP"}, rows, members)
	if err := output.PrintTable(printer.Out, header, rows); err != nil {
		return err
	}
	if b := s.Backups; b != nil {
		fmt.Fprintf(printer.Out, "\nbackups to %s: last verified backup %s, last upload %s\n",
			quote.OneLine(b.Destination), ageText(b.VerifiedAgeMillis), ageText(b.UploadAgeMillis))
	}
	if !upgrade {
		return nil
	}
	return advice.print(printer.Out)
}

// ageText describes the time since an event. A negative age means that no event is known.
func ageText(millis int64) string {
	if millis < 0 {
		return "unknown"
	}
	return kv.FormatDuration((time.Duration(millis) * time.Millisecond).Round(time.Second)) + " ago"
}

func statusRow(s *client.ClusterStatus, m *client.MemberStatus) []string {
	name := m.Name
	if name == "" {
		name = m.ID
	}
	row := []string{name, "voter", "-", "-", "-", "-", "-", "-", "no response"}
	if m.Learner {
		row[1] = "learner"
	}
	if m.RoundTripMicros > 0 && m.Connected {
		row[3] = formatMicros(m.RoundTripMicros)
	}
	if !m.Answered {
		row[8] = silenceText(m.SilentMillis)
		return row
	}
	row[1] = m.Role
	if s.Leader != "" && m.ID != s.Leader {
		row[2] = fmt.Sprint(m.LagEntries)
		if m.LagMillis > 0 {
			row[2] += " (" + kv.FormatDuration(time.Duration(m.LagMillis)*time.Millisecond) + ")"
		}
	}
	if m.Disk.WriteP99Micros > 0 {
		row[4] = formatMicros(m.Disk.WriteP99Micros)
	}
	row[5], row[6], row[7] = output.FormatBytes(m.Memory.ResidentBytes), output.FormatBytes(m.Disk.FreeBytes), m.Version
	if m.Disk.Full {
		row[6] = "full"
	}
	row[8] = kv.FormatDuration(time.Duration(m.Up) * time.Millisecond)
	return row
}

// silenceText describes the time since a member's last message. 0 means that the time is unknown.
func silenceText(millis int64) string {
	if silent := time.Duration(millis) * time.Millisecond; silent >= time.Second {
		return "no response for " + kv.FormatDuration(silent)
	}
	return "no response"
}
