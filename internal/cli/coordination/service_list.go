package coordination

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

const serviceListHelp = `List the healthy instances of the service NAME. Without NAME, list all services.

The output formats are:
  table       a table for the terminal
  json        the response of GET /v1/services
  text        one line per instance with HOST:PORT and the weight, for templates and scripts
  hosts       lines in the format of /etc/hosts
  prometheus  targets for the file-based service discovery of Prometheus`

type serviceListOptions struct {
	tags        []string
	all         bool
	consistency string
}

func newServiceListCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts serviceListOptions
	cmd := &cobra.Command{
		Use: "ls [NAME]", Short: "List the services, or the instances of one service", Long: serviceListHelp,
		Example: "  concord service ls\n  concord service ls web --tag v2 -o text", Aliases: []string{"list"},
		Args: cobra.MaximumNArgs(1), Annotations: cmdutil.Properties(cmdutil.AnyMember),
	}
	cmd.Flags().Var(tagList{&opts.tags, std.Err}, "tag", "list only the instances with this tag; can be repeated")
	cmd.Flags().BoolVar(&opts.all, "all", false, "also list the instances that are disabled, crashed or not healthy")
	cmd.Flags().StringVar(&opts.consistency, "consistency", "strong", "strong, leader or eventual; eventual also works without a quorum")
	formats := []string{"table", wire.FormatJSON, wire.FormatText, wire.FormatHosts, wire.FormatPrometheus}
	return env.Command(cmd, formats, func(ctx context.Context, args []string) error {
		level, err := kv.ParseReadLevel(opts.consistency)
		if err != nil {
			return err
		}
		return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
			services := make([]service.Service, 1)
			if len(args) == 0 {
				services, err = service.List(ctx, s, level)
			} else {
				services[0], err = service.Lookup(ctx, s, args[0], level)
			}
			if err != nil {
				prefix := []byte(service.Prefix)
				if len(args) == 1 {
					prefix = append(prefix, args[0]+"/"...)
				}
				return cmdutil.NameDeniedRead(err, prefix, kv.Prefix(prefix))
			}
			return printServices(&env.Printer, services, &opts, len(args) == 1)
		})
	})
}

func printServices(printer *cmdutil.Printer, services []service.Service, opts *serviceListOptions, single bool) error {
	selected := make([]service.Service, len(services))
	for i, s := range services {
		services[i], selected[i] = s.WithTags(opts.tags...), wire.SelectInstances(s, opts.all, opts.tags)
		reportInvalidKeys(printer.Streams, s.Invalid)
		if s.MassFailure && printer.Format == "table" {
			fmt.Fprintf(printer.Err, "Mass failure of %s: clients receive the last healthy instances for at most five minutes.\n"+
				"If the failed instances will not return, run 'concord service forget %[1]s'.\n", s.Name)
		}
	}
	switch {
	case printer.Format != "table":
		_, err := printer.Out.Write(wire.EncodeServices(printer.Format, selected, single))
		return err
	case !single:
		for _, s := range services {
			if n := countDisabled(s) + len(s.Stopped); n > 0 {
				fmt.Fprintf(printer.Err, "Disabled instances of %s: %d. 'concord service ls %[1]s --all' lists them.\n", s.Name, n)
			}
		}
		return output.PrintTable(printer.Out, []string{"SERVICE", "UP", "UNKNOWN", "DOWN", "TAGS"}, serviceRows(services))
	}
	var rows [][]string
	for _, in := range slices.Concat(selected[0].Instances, selected[0].Crashed) {
		reason := output.OrDash(explainInstance(&in))
		rows = append(rows, []string{in.ID, in.HostPort(), instanceState(&in), output.OrDash(joinTags(in.Tags)), reason})
	}
	for _, in := range selected[0].Stopped {
		rows = append(rows, []string{in.ID, "-", "disabled", "-", in.Reason + " (not registered)"})
	}
	err := output.PrintTable(printer.Out, []string{"ID", "ADDRESS", "STATE", "TAGS", "REASON"}, rows)
	if opts.all {
		return err
	}
	disabled := countDisabled(services[0])
	if hidden := len(services[0].Instances) + len(services[0].Crashed) - len(rows) - disabled; hidden > 0 {
		fmt.Fprintf(printer.Err, "Instances that are not healthy: %d. The flag --all lists them.\n", hidden)
	}
	disabled += len(services[0].Stopped)
	if disabled > 0 {
		fmt.Fprintf(printer.Err, "Disabled instances: %d. The flag --all lists them.\n", disabled)
	}
	return err
}

// explainInstance describes why a service instance is in its current state. If known, it adds the
// last line that the instance has printed, and the start time of the failure.
func explainInstance(in *service.Instance) string {
	text, lines := in.Reason, strings.TrimSpace(in.Output)
	if lines != "" {
		text += ": " + lines[strings.LastIndexByte(lines, '\n')+1:]
	}
	if !in.Since.IsZero() {
		text += " (since " + in.Since.Local().Format(time.DateTime) + ")"
	}
	return text
}

func countDisabled(s service.Service) (n int) {
	for _, in := range s.Instances {
		if in.Disabled {
			n++
		}
	}
	return n
}

func reportInvalidKeys(std cmdutil.Streams, keys []service.InvalidKey) {
	for _, k := range keys {
		fmt.Fprintf(std.Err, "The key %s is ignored: %s\n", output.Printable([]byte(k.Key)), output.ReplaceUnprintable(k.Reason))
	}
}

func serviceRows(services []service.Service) (rows [][]string) {
	for _, s := range services {
		counts, tags := map[service.State]int{}, map[string]bool{}
		all := slices.Concat(s.Instances, s.Crashed)
		for _, in := range all {
			counts[in.State]++
			for _, tag := range in.Tags {
				tags[tag] = true
			}
		}
		if len(all) > 0 {
			rows = append(rows, []string{
				s.Name, strconv.Itoa(counts[service.Up]), strconv.Itoa(counts[service.Unknown]), strconv.Itoa(counts[service.Down]),
				output.OrDash(joinTags(slices.Sorted(maps.Keys(tags)))),
			})
		}
	}
	return rows
}

func instanceState(in *service.Instance) string {
	switch {
	case in.Disabled:
		return "disabled"
	case in.Retained:
		return "retained"
	}
	return string(in.State)
}

const serviceWatchHelp = `Print the instances of the service NAME, and then each change, until the command is interrupted.
Each line contains an event, the ID and the address of the instance, and the reason. The events are:
  up, down, unknown  the state of the instance
  retained           the instance has failed, but clients still receive it because of a mass failure
  disabled           'concord service disable' has taken the instance out of service
  changed            the address, the tags or the metadata have changed
  removed            the instance was deregistered, or its TTL has passed
  crashed            follows 'removed' if the TTL has passed, or if the program has failed`

type serviceEvent struct {
	Event string `json:"event"`
	service.Instance
}

func newServiceWatchCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var tags []string
	cmd := &cobra.Command{
		Use: "watch NAME", Short: "Print the changes of the instances of a service", Long: serviceWatchHelp,
		Example: "  concord service watch web", Args: cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.LongRunning),
	}
	cmd.Flags().Var(tagList{&tags, std.Err}, "tag", "print only the instances with this tag; can be repeated")
	return env.Command(cmd, []string{"value", "jsonl"}, func(ctx context.Context, args []string) error {
		return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
			if _, err := service.Lookup(ctx, s, args[0]); err != nil { // fails if no member responds; Watch would wait instead
				return err
			}
			defer cmdutil.ReportOutages(ctx, env.Err, s, []byte(servicekey.ServicePrefix(strings.ToLower(args[0]))))()
			var last service.Service
			for next, err := range service.Watch(ctx, s, args[0]) {
				if err != nil {
					return err
				}
				next = next.WithTags(tags...)
				if !slices.Equal(last.Invalid, next.Invalid) {
					reportInvalidKeys(std, next.Invalid)
				}
				for _, e := range append(serviceEvents(last.Instances, next.Instances), crashEvents(last.Crashed, next.Crashed)...) {
					line := strings.TrimSpace(e.Event + " " + e.ID + " " + e.HostPort() + " " + output.ReplaceUnprintable(e.Reason))
					if err := env.PrintValue(e, line); err != nil {
						return err
					}
				}
				last = next
			}
			return nil
		})
	})
}

func serviceEvents(before, after []service.Instance) (events []serviceEvent) {
	missing := make(map[string]service.Instance, len(before))
	for _, in := range before {
		missing[in.ID] = in
	}
	for _, in := range after {
		old := missing[in.ID]
		delete(missing, in.ID)
		if instanceState(&old) != instanceState(&in) {
			events = append(events, serviceEvent{instanceState(&in), in})
		} else if !reflect.DeepEqual(old, in) {
			events = append(events, serviceEvent{"changed", in})
		}
	}
	for _, in := range before {
		if _, removed := missing[in.ID]; removed {
			in.State, in.Reason, in.Retained, in.Disabled = "", "", false, false
			in.Since = time.Time{}
			events = append(events, serviceEvent{"removed", in})
		}
	}
	return events
}

func crashEvents(before, after []service.Instance) (events []serviceEvent) {
	known := make(map[string]time.Time, len(before))
	for _, in := range before {
		known[in.ID] = in.Since
	}
	for _, in := range after {
		if !in.Since.Equal(known[in.ID]) {
			events = append(events, serviceEvent{"crashed", in})
		}
	}
	return events
}
