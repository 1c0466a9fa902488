package cluster

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// NewCompactCommand returns the command 'concord compact'.
func NewCompactCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "compact REVISION", Short: "Delete old revisions from memory",
		Long: "Delete the revisions before REVISION from memory. Watches, and reads of etcd's clients, at\n" +
			"earlier revisions then fail with \"compacted\". The current keys do not change.\n\n" +
			"If the history is on, the journal on disk keeps the old values. 'concord purge KEY' removes them.\n\n" +
			"This command is usually not required, because the leader deletes old revisions automatically.\n" +
			"'concord cluster retention' shows and changes how long they are retained.",
		Example: "  concord compact 1200", Args: cobra.ExactArgs(1), SuggestFor: []string{"compaction"},
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		rev, err := strconv.ParseInt(args[0], 10, 64)
		if err != nil || rev < 1 {
			return usererr.Usage(fmt.Errorf("invalid revision %q: must be a positive whole number", args[0]),
				"The output of 'concord get KEY -o json' contains revisions.")
		}
		return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
			h, err := s.Compact(ctx, kv.Revision(rev))
			if err != nil {
				return err
			}
			defer env.HintPurge(ctx, s)
			return env.PrintValue(map[string]int64{"compact_revision": rev, "revision": int64(h.Revision)},
				fmt.Sprintf("deleted the revisions before %d from memory", rev))
		})
	})
}

// NewDefragCommand returns the command 'concord defrag'.
func NewDefragCommand(std cmdutil.Streams) *cobra.Command {
	return &cobra.Command{
		Use: "defrag", Hidden: true, Short: "Explain why no defragmentation is required", Args: cobra.NoArgs,
		Long: "Explain why no defragmentation is required. This command exists for operators who know\n" +
			"'etcdctl defrag'. It sends no request.",
		RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprintln(std.Out, "no defragmentation is required: members release memory and disk space continuously")
			return err
		},
	}
}

// NewAlarmCommand returns the command 'concord alarm'.
func NewAlarmCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("alarm", "List and clear alarms of members",
		"List and clear alarms of members. An active alarm rejects requests:\n\n"+
			"  NOSPACE   the quota of 'concord etcd --quota-backend-bytes' is reached; writes that add\n"+
			"            data are rejected\n"+
			"  CORRUPT   the data of a member may be damaged, or differs from that of the others",
		newAlarmListCommand(std), newAlarmClearCommand(std))
}

// jsonAlarm is the JSON format of an alarm.
type jsonAlarm struct {
	Member string `json:"member"`
	Name   string `json:"name,omitempty"`
	Alarm  string `json:"alarm"`
}

func (a *jsonAlarm) label() string {
	if a.Name != "" {
		return a.Name
	}
	return a.Member
}

// alarms returns the active alarms in two forms: as they are, and prepared for output, with the
// member names added.
func alarms(ctx context.Context, c *client.Client) (list []kv.Alarm, described []jsonAlarm, err error) {
	list, err = c.Alarms(ctx)
	if err != nil || len(list) == 0 {
		return nil, []jsonAlarm{}, err
	}
	members, err := c.Members(ctx)
	names := map[kv.MemberID]string{}
	for i := range members {
		names[members[i].ID] = members[i].Name
	}
	for _, a := range list {
		described = append(described, jsonAlarm{a.Member.String(), names[a.Member], a.Type.String()})
	}
	return list, described, err
}

func newAlarmListCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "ls", Short: "List the active alarms", Args: cobra.NoArgs, SuggestFor: []string{"list"},
		Long: "List the active alarms, as a linearizable read. The format value prints nothing if there is\nno alarm.",
	}, cmdutil.TableFormats, func(ctx context.Context, _ []string) error {
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			_, active, err := alarms(ctx, c)
			if err != nil {
				return err
			}
			return printAlarms(&env.Printer, active)
		})
	})
}

func printAlarms(printer *cmdutil.Printer, active []jsonAlarm) error {
	switch printer.Format {
	case "json":
		return output.PrintJSON(printer.Out, active)
	case "jsonl":
		return output.PrintJSONLines(printer.Out, active)
	case "value":
		for i := range active {
			fmt.Fprintln(printer.Out, quote.OneLine(active[i].label()), active[i].Alarm)
		}
		return nil
	}
	if len(active) == 0 {
		_, err := fmt.Fprintln(printer.Out, "no alarms")
		return err
	}
	rows := make([][]string, len(active))
	for i, a := range active {
		rows[i] = []string{a.Member, output.OrDash(a.Name), a.Alarm}
	}
	return output.PrintTable(printer.Out, []string{"MEMBER", "NAME", "ALARM"}, rows)
}

func newAlarmClearCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	return env.Command(&cobra.Command{
		Use: "clear [MEMBER]", Short: "Clear the alarms of one member or of all members", Args: cobra.MaximumNArgs(1),
		Long: "Clear the alarms of MEMBER, a name or ID, or of all members. First remove the cause, for\n" +
			"example delete keys. Otherwise the alarm is raised again.",
		Example: "  concord alarm clear\n  concord alarm clear n2", SuggestFor: []string{"disarm"},
		Annotations: cmdutil.Properties(cmdutil.Writes),
	}, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if err := cmdutil.CheckNotEmpty("MEMBER", args); err != nil {
			return err
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			list, described, err := alarms(ctx, c)
			if err != nil {
				return err
			}
			cleared := []jsonAlarm{}
			for i, a := range list {
				if d := &described[i]; len(args) > 0 && args[0] != d.Member && args[0] != d.Name {
					continue
				}
				if _, err := c.ClearAlarm(ctx, a); err != nil {
					return fmt.Errorf("clear alarm %s of %s: %w", described[i].Alarm, described[i].label(), err)
				}
				cleared = append(cleared, described[i])
			}
			return printCleared(&env.Printer, cleared, args)
		})
	})
}

func printCleared(printer *cmdutil.Printer, cleared []jsonAlarm, args []string) error {
	if printer.Format == "json" {
		return output.PrintJSON(printer.Out, cleared)
	}
	for i := range cleared {
		fmt.Fprintf(printer.Out, "cleared %s of %s\n", cleared[i].Alarm, cleared[i].label())
	}
	if len(cleared) > 0 {
		return nil
	}
	of := ""
	if len(args) > 0 {
		of = " of " + args[0]
	}
	_, err := fmt.Fprintf(printer.Out, "no alarms%s\n", of)
	return err
}
