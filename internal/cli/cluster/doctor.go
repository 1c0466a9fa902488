package cluster

import (
	"archive/zip"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/released"
	"github.com/concord-kv/concord/internal/diagnosis/sentence"
	"github.com/concord-kv/concord/internal/diagnosis/startnote"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

const doctorHelp = `Print the problems of the cluster, each with its evidence, a next step and its symptoms. The worst
current problem is first. The command works without a leader, and needs the role concord:telemetry.
Findings of the severity info need no action. Except for a restarting voter, they appear only with
--all and in JSON.

The exit code is 0 without a current problem above the severity info, 1 with one or while a voter
restarts, and 5 if no leader works. With --events, --slow, --keys or --archive, problems do not
change the exit code.`

type doctorOptions struct {
	kv.DiagnosisRequest
	all, events, slow bool
	archive           string
}

// NewDoctorCommand returns the command 'concord doctor'.
func NewDoctorCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var o doctorOptions
	cmd := &cobra.Command{
		Use: "doctor", Short: "Name the causes of current and past problems", Long: doctorHelp, Args: cobra.NoArgs,
		Example:     "  concord doctor\n  concord doctor --since 12h\n  concord doctor --events\n  concord doctor --archive report.zip",
		Annotations: cmdutil.Properties(cmdutil.SingleValue("archive")),
	}
	f := cmd.Flags()
	f.Var(duration.Flag(&o.Since, 0), "since", "include what has ended within this time (default: 1d for --events and --slow)")
	f.BoolVar(&o.all, "all", false, "also print the findings of the severity info")
	f.BoolVar(&o.events, "events", false, "print the events of all members, such as elections and crashes")
	f.BoolVar(&o.slow, "slow", false, "print the last slow requests")
	f.BoolVar(&o.Keys, "keys", false, "sample the requests for three seconds, and print the most used keys")
	f.StringVar(&o.archive, "archive", "", "write a zip file for a bug report, without values and credentials")
	flagvalue.OnZero(f, flagvalue.Reject, "since")
	flagvalue.WritesPath(f, "archive")
	cmd.MarkFlagsMutuallyExclusive("events", "slow", "keys", "archive")
	return env.Command(cmd, []string{"table", "json"}, func(ctx context.Context, _ []string) error {
		if !f.Changed("timeout") {
			env.Timeout = max(env.Timeout, 20*time.Second)
		}
		return o.run(ctx, env)
	})
}

func (o *doctorOptions) run(ctx context.Context, env *cmdutil.Env) error {
	const day = 24 * time.Hour
	o.Files = o.archive != ""
	if o.Files {
		o.Since = cmp.Or(o.Since, 365*day)
	} else if o.events || o.slow {
		o.Since = cmp.Or(o.Since, day)
	}
	var endpoints []string
	d, err := cmdutil.Call(ctx, env, func(c *client.Client, ctx context.Context) (kv.Diagnosis, error) {
		endpoints = c.Endpoints()
		return c.Diagnose(ctx, o.DiagnosisRequest)
	})
	d.Findings = released.Read(d.Findings)
	explainByFailedStart(ctx, d.Findings, startnote.Latest(), endpoints)
	showsFindings := !o.Files && !o.events && !o.slow && !o.Keys
	if showsFindings { // an archive must have no details
		addLocalEvidence(ctx, d.Findings)
	}
	d.Findings = released.Write(d.Findings)
	switch {
	case errors.Is(err, client.ErrUnreachable), errors.Is(err, client.ErrNoResponse), errors.Is(err, client.ErrNoHandshake):
		if showsFindings && env.Format != "json" {
			return explainUnreachable(ctx, err, endpoints, env.Out)
		}
		return explainUnreachable(ctx, err, endpoints, io.Discard)
	case err != nil:
		return err
	case o.Files:
		err = atomicfile.Write(o.archive, atomicfile.Options{}, func(file *os.File) error { return writeArchive(file, d) })
		if err == nil {
			fmt.Fprintln(env.Err, "wrote", quote.OneLine(o.archive))
		}
	case env.Format == "json":
		err = output.PrintJSON(env.Out, d)
	default:
		err = o.print(env.Out, &d)
	}
	for _, missing := range d.Missing {
		fmt.Fprintln(env.Err, "could not ask", quote.Text(missing))
	}
	switch {
	case err != nil || !showsFindings:
		return err
	case !d.Serving:
		return clierr.Exit(clierr.ExitUnavailable)
	case slices.ContainsFunc(d.Findings, func(f kv.Finding) bool { return f.Ended == 0 && isProblem(f) }):
		return clierr.Exit(clierr.ExitError)
	}
	return nil
}

// isProblem is also true for a voter that may be restarting. A script that waits for the exit code
// 0 must not stop the next voter yet.
func isProblem(f kv.Finding) bool {
	voterIsDown := f.Kind == kinds.MemberDown && f.Ended == 0
	return f.Severity != kv.SeverityInfo || voterIsDown
}

func localTime(millis int64) string { return time.UnixMilli(millis).Format(time.DateTime) }

func (o *doctorOptions) print(w io.Writer, d *kv.Diagnosis) error {
	var rows [][]string
	add := func(cells ...any) {
		row := make([]string, len(cells))
		for i, cell := range cells {
			row[i] = quote.Text(fmt.Sprint(cell))
		}
		rows = append(rows, row)
	}
	switch {
	case o.events:
		add("TIME", "MEMBER", "EVENT")
		for _, e := range d.Events {
			add(localTime(e.Time), e.Member, e.Text)
		}
	case o.slow:
		add("TIME", "MEMBER", "CALLER", "ADDRESS", "METHOD", "TOOK", "BYTES")
		for _, s := range d.Slow {
			add(localTime(s.Time), s.Member, s.Caller, s.Address, s.Method, time.Duration(s.Millis)*time.Millisecond, s.Bytes)
		}
	case o.Keys:
		add("REQUESTS", "BYTES", "OPERATION", "CALLER", "ADDRESS", "KEY")
		for _, k := range d.Keys {
			key, _ := strconv.Unquote(cmp.Or(k.Key, `"(hidden)"`))
			add(k.Requests, k.Bytes, k.Operation, k.Caller, k.Address, key)
		}
	default:
		return printFindings(w, d, o.all)
	}
	return output.PrintTable(w, rows[0], rows[1:])
}

// describeTimes returns when, how often and how long a problem has occurred, or "" if the cluster
// has not recorded these times yet.
func describeTimes(f kv.Finding) string {
	if f.Began == 0 {
		return ""
	}
	text := "first seen " + localTime(f.Began)
	if f.Ended != 0 {
		text = "ended: " + text + ", last seen " + localTime(f.Ended)
	}
	lasted := (time.Duration(f.Millis) * time.Millisecond).Round(time.Second)
	switch {
	case f.Count > 1 && lasted > 0:
		return fmt.Sprintf("%s; %d times, %s in total", text, f.Count, kv.FormatDuration(lasted))
	case f.Count > 1:
		return fmt.Sprintf("%s; %d times", text, f.Count)
	case lasted > 0:
		return text + "; for " + kv.FormatDuration(lasted)
	}
	return text
}

// replacedCaution precedes all advice in an outage. An old cluster that regains its majority
// accepts writes and revoked tokens.
const replacedCaution = "start no member that a recovery or restore has replaced"

// printFindings prints the findings that are no problem only if all is true.
func printFindings(w io.Writer, d *kv.Diagnosis, all bool) error {
	line := func(format, text string) {
		if text != "" {
			fmt.Fprintf(w, format+"\n", quote.Text(text))
		}
	}
	verdict, hidden := "no problem found", 0
	for i, f := range released.Read(d.Findings) {
		if isProblem(f) {
			verdict = "now"
		} else if !all {
			hidden++
			continue
		}
		if f.Symptom {
			line("  symptom: %s", sentence.Problem(f.Problem, f.Evidence))
			line("    %s", describeTimes(f))
			continue
		}
		line("%s", f.Severity+": "+f.Problem)
		for _, evidence := range sentence.Lines(f.Evidence) {
			line("  evidence: %s", evidence)
		}
		line("  %s", describeTimes(f))
		line("  detail: %s", f.Detail)
		if i == 0 && !d.Serving {
			line("  caution: %s", replacedCaution)
		}
		line("  next: %s", f.Next)
		for _, command := range sentence.Lines(f.Command) {
			line("    %s", command)
		}
	}
	if hidden > 0 {
		line("not shown: %s of the severity info (see --all)", output.Count(hidden, "finding"))
	}
	_, err := fmt.Fprintf(w, "%s: %s\n", verdict, quote.Text(d.Summary))
	return err
}

func writeArchive(w io.Writer, d kv.Diagnosis) (err error) {
	archive := zip.NewWriter(w)
	add := func(name string, write func(io.Writer) error) {
		file, failed := archive.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Deflate, Modified: time.Now()})
		if err = cmp.Or(err, failed); err == nil {
			err = write(file)
		}
	}
	for _, f := range d.Files {
		add("member-"+url.PathEscape(f.Member)+"/"+url.PathEscape(f.Name), func(w io.Writer) error {
			_, err := io.Copy(w, base64.NewDecoder(base64.StdEncoding, strings.NewReader(f.Base64)))
			return err
		})
	}
	d.Files = nil
	add("findings.txt", func(w io.Writer) error { return printFindings(w, &d, true) })
	add("diagnosis.json", func(w io.Writer) error { return output.PrintJSON(w, d) })
	return cmp.Or(err, archive.Close())
}
