// Package history contains the commands that show, revert and remove the recorded changes of a
// cluster.
package history

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

const historyHelp = `List the changes of a key, or of several keys, from new to old: revision, time, author
and difference. Deleted keys are included. Without KEY, the command lists the changes of all
keys that you may read, and only counts the routine traffic of locks, queues and services.
It prints 20 keys per revision; --rev and -o json print all.

A name that the client has only stated is marked as unverified. The command names each
range of revisions that the history lacks. If no change matches, the exit code is 3.`

// NewHistoryCommand returns the command 'concord history'.
func NewHistoryCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "history [KEY]", Short: "List the changes of keys, with time and author", Long: historyHelp, Args: cobra.MaximumNArgs(1),
		Example:     "  concord history app/port\n  concord history --prefix app/ --since 'yesterday 17:00'\n  concord history --rev 17 -o json",
		SuggestFor:  []string{"log", "versions"},
		Annotations: cmdutil.Properties(cmdutil.SingleValue("author", "until", "series")),
	}
	list := newRecordList(env, cmd, 20)
	env.AddValueFlags(cmd.Flags())
	return env.Command(cmd, []string{"value", "json", "jsonl"}, func(ctx context.Context, args []string) error {
		q, err := list.query(args)
		if err != nil {
			return err
		}
		if q.Series == kv.SeriesAdmin {
			return usererr.Usagef("the history of keys has no administrative changes; 'concord audit --admin' lists them")
		}
		list.omitted = func(_ *kv.HistoryRecord, text string) { fmt.Fprintln(env.Out, "  "+text) }
		return list.print(ctx, q, func(r *kv.HistoryRecord, continued bool) error { return printRecord(&env.Printer, r, continued) })
	})
}

const routineText = "routine traffic of locks, queues, services, TTL renewals and " + kv.ReservedPrefix

// shownKeys is the maximum number of keys that the text output lists for one revision. With --rev,
// all keys are listed.
const shownKeys = 20

// recordList contains the flags that select which records of the cluster's change history a command
// lists.
type recordList struct {
	env             *cmdutil.Env
	flags           *pflag.FlagSet
	keys            cmdutil.RangeFlags
	since, until    cmdutil.PastTime
	limit, revision flagvalue.NonNegative
	author, series  string
	all             bool
	// omitted is a callback that prints a note such as "5 more keys". It is called if the history
	// record r has too many keys to show.
	omitted func(r *kv.HistoryRecord, text string)
	// beforeNotes, if set, is called after the last record and before any notes are printed. It
	// flushes buffered output.
	beforeNotes func() error
}

func newRecordList(env *cmdutil.Env, cmd *cobra.Command, limit flagvalue.NonNegative) *recordList {
	l := &recordList{env: env, flags: cmd.Flags(), limit: limit}
	l.keys.AddFlags(cmd)
	l.flags.Var(&l.since, "since", "only changes from this time on: "+cmdutil.TimeFormats)
	l.flags.Var(&l.until, "until", "only changes up to this time")
	l.flags.Var(&l.revision, "rev", "only the changes of this revision")
	flagvalue.OnZero(l.flags, flagvalue.Reject, "rev")
	l.flags.StringVar(&l.author, "author", "", "only changes by this user, token or stated name")
	l.flags.Var(&l.limit, "limit", "maximum number of revisions; 0 means no limit")
	l.flags.BoolVar(&l.all, "all", false, "include the "+routineText)
	l.flags.StringVar(&l.series, "series", "", "only these parts of the journal: main, busy (temporary and often written keys), admin")
	return l
}

func (l *recordList) query(args []string) (q kv.HistoryQuery, err error) {
	q = kv.HistoryQuery{
		HideRoutine: !l.all && l.revision == 0 && len(args) == 0, Since: l.since.Time, Until: l.until.EndOfSecond(), Author: l.author,
		Limit: 1000,
	}
	if l.revision != 0 {
		q.Revisions = []kv.Revision{kv.Revision(l.revision)}
	}
	if l.limit > 0 && l.limit < 1000 {
		q.Limit = int(l.limit) + 1 // one more shows whether the limit has ended the list
	}
	var valid bool
	switch q.Series, valid = wire.ParseSeries(l.series); {
	case !valid:
		return q, usererr.Usagef("invalid value %q for --series: write main, busy or admin, separated by commas", l.series)
	case !l.until.IsZero() && l.since.After(l.until.Time):
		return q, usererr.Usagef("--since (%v) is after --until (%v)", l.since, l.until)
	case len(args) > 0 || l.keys.Prefix || l.keys.FromKey || l.keys.To != "":
		if q.Key, q.End, err = selectKeys(&l.keys, args); err != nil {
			return q, err
		}
	}
	return q, nil
}

// selectKeys returns the range that the argument KEY and the flags select.
func selectKeys(flags *cmdutil.RangeFlags, args []string) (key, end []byte, err error) {
	if len(args) == 0 {
		return nil, nil, usererr.Usagef("missing argument KEY")
	}
	if key, end, err = flags.Range(args); err == nil && len(key) == 0 {
		err = cmdutil.CheckNotEmpty("KEY", args)
	}
	return key, end, err
}

// print prints the history records that match q, as JSON or as text. The callback prints the text
// form.
func (l *recordList) print(ctx context.Context, q kv.HistoryQuery, text func(r *kv.HistoryRecord, continued bool) error) error {
	var all kv.HistoryPage
	records := []wire.HistoryRecord{}
	var whole *kv.HistoryRecord
	keys := 0 // the number of keys in the record whole, including those that the text output omits
	asText := !strings.HasPrefix(l.env.Format, "json")
	flush := func() error {
		switch {
		case whole == nil:
		case asText && l.revision == 0 && keys > shownKeys:
			l.omitted(whole, fmt.Sprintf("… %d more keys; --rev %d prints all", keys-shownKeys, whole.Revision))
		case l.env.Format == "jsonl":
			return output.PrintJSONLine(l.env.Out, l.toJSON(whole, &q))
		case !asText:
			records = append(records, l.toJSON(whole, &q))
		}
		return nil
	}
	emit := func(r *kv.HistoryRecord, continued bool) error {
		if !continued {
			if err := flush(); err != nil {
				return err
			}
			whole, keys, r.Partial = r, 0, false
		} else if !asText {
			whole.Changes = append(whole.Changes, r.Changes...)
		}
		if !asText {
			return nil
		}
		room := max(0, shownKeys-keys)
		keys += len(r.Changes)
		if l.revision == 0 && len(r.Changes) > room {
			r.Changes = r.Changes[:room]
		}
		// A large record arrives in several parts. The flag "continued" is false only for the first
		// part.
		return text(r, continued)
	}
	var found recordCount
	err := l.env.WithClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
		if found, err = l.read(ctx, c, q, &all, emit); err != nil {
			return err
		}
		if found.records == 0 {
			l.env.NoteIfNoKeys(ctx, c, q.Key, q.End)
		}
		return flush()
	})
	if l.beforeNotes != nil {
		err = cmp.Or(err, l.beforeNotes())
	}
	if err == nil && l.env.Format == "json" {
		page := wire.FromHistoryPage(&all, false)
		page.Records = records
		err = output.PrintJSON(l.env.Out, struct {
			wire.HistoryPage
			More bool `json:"more"`
		}{page, found.more})
	}
	if err != nil {
		return err
	}
	printOmissions(l.env.Err, &all, found.more)
	if found.records == 0 {
		return noMatchError(&q, &all)
	}
	return nil
}

func (l *recordList) toJSON(r *kv.HistoryRecord, q *kv.HistoryQuery) wire.HistoryRecord {
	out := wire.FromRecord(r, !q.Audit)
	if !q.Audit {
		wire.HideValues(out.Changes, l.env.Hides)
	}
	return out
}

func printOmissions(stderr io.Writer, all *kv.HistoryPage, more bool) {
	cmdutil.PrintGaps(stderr, all.Gaps)
	if all.Hidden > 0 {
		fmt.Fprintf(stderr, "note: omitted %s as %s; --all includes this traffic\n", output.Count(all.Hidden, "change"), routineText)
	}
	if all.Restricted {
		fmt.Fprintln(stderr, "note: the list omits the keys that you may not read")
	}
	if more {
		fmt.Fprintln(stderr, "older changes exist; increase --limit to print them")
	}
}

// printReserved tells the user how many keys were left out of the output because they start with
// [kv.ReservedPrefix].
func printReserved(stderr io.Writer, hidden int) {
	if hidden > 0 {
		fmt.Fprintf(stderr, "note: omitted %s below %s; --prefix %[2]s selects such keys\n", output.Count(hidden, "key"), kv.ReservedPrefix)
	}
}

// noMatchError returns the error for a history query that found nothing. It is NotFound, or
// [kv.ErrHistoryGap] if a missing part of the history could contain a match.
func noMatchError(q *kv.HistoryQuery, all *kv.HistoryPage) error {
	// A query is bounded if it names specific revisions or times. Other queries do not treat
	// expired records as missing, because it is normal for old history to be deleted.
	bounded := len(q.Revisions) > 0 || !q.Since.IsZero() || !q.Until.IsZero()
	err := kv.Errorf(kv.NotFound, "the history contains no matching change")
	switch {
	case slices.ContainsFunc(all.Gaps, func(g kv.HistoryGap) bool { return bounded || g.Holder != "" || g.Reason == kv.GapMissing }):
		return fmt.Errorf("it is unknown whether a change matches: %w", kv.ErrHistoryGap)
	case len(all.Gaps) > 0 || all.Hidden > 0 || all.Restricted:
		err = kv.Errorf(kv.NotFound, "no matching change was found; the notes above name what the search has omitted")
	}
	if len(q.Key) > 0 && len(q.End) == 0 {
		return usererr.WithHint(err, "--prefix selects all keys that start with KEY.")
	}
	return err
}

type recordCount struct {
	records int64
	more    bool // the limit has ended the list
}

// read calls emit for each history record that matches q, up to --limit records.
func (l *recordList) read(
	ctx context.Context, c *client.Client, q kv.HistoryQuery, all *kv.HistoryPage, emit func(r *kv.HistoryRecord, continued bool) error,
) (found recordCount, _ error) {
	hideReserved := !l.all && !q.Audit && !bytes.HasPrefix(q.Key, []byte(kv.ReservedPrefix))
	var last kv.Revision // of the last change of keys
	for page, err := range history.Pages(ctx, c, q) {
		if err != nil {
			return found, err
		}
		if !q.Audit {
			l.env.LoadSecretKeys(ctx, c)
		}
		// Tell the caller at which revision the history was read, and which revisions are missing
		// from it.
		all.Revision, all.Gaps = max(all.Revision, page.Revision), mergeGaps(all.Gaps, page.Gaps)
		all.Hidden, all.Restricted = all.Hidden+page.Hidden, page.Restricted
		for i := range page.Records {
			r := &page.Records[i]
			if n := len(r.Changes); hideReserved {
				r.Changes = slices.DeleteFunc(r.Changes, func(c kv.KeyChange) bool { return keyclass.OfChange(c.Prev, c.New) == kv.ClassInternal })
				all.Hidden += n - len(r.Changes)
			}
			if r.Admin == nil && len(r.Changes) == 0 {
				continue
			}
			continued := r.Admin == nil && r.Revision == last
			if !continued && l.limit > 0 && found.records == int64(l.limit) {
				found.more, all.Gaps = true, slices.DeleteFunc(all.Gaps, func(g kv.HistoryGap) bool { return g.To < r.Revision })
				return found, nil
			}
			if err := emit(r, continued); err != nil {
				return found, err
			}
			if !continued {
				found.records++
			}
			if r.Admin == nil {
				last = r.Revision
			}
		}
	}
	return found, nil
}

func mergeGaps(all, more []kv.HistoryGap) []kv.HistoryGap {
	for _, g := range more {
		if !slices.Contains(all, g) {
			all = append(all, g)
		}
	}
	return all
}

func printRecord(p *cmdutil.Printer, r *kv.HistoryRecord, continued bool) error {
	var b strings.Builder
	if !continued {
		b.WriteString(recordHead(r))
	}
	for i := range r.Changes {
		for line := range strings.Lines(changeText(p, &r.Changes[i])) {
			b.WriteString("  " + line)
		}
	}
	_, err := io.WriteString(p.Out, b.String())
	return err
}
