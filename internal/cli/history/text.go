package history

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// recordHead returns the heading of a history record in the text output: its revision, time and
// author, and the author's message if there is one.
func recordHead(r *kv.HistoryRecord) string {
	text := fmt.Sprintf("revision %d  %s  %s  %s\n", r.Revision, cmdutil.LocalTime(r.Time), authorText(&r.Author), sourceText(&r.Author))
	if note := noteText(&r.Author); note != "" {
		text += "  " + note + "\n"
	}
	return text
}

// authorText describes who made a change.
func authorText(a *kv.Author) string {
	user := output.ReplaceUnprintable(a.User)
	switch {
	case a.Name != "":
		// The client can send any name. Quote it, so that it cannot imitate other output.
		return strings.TrimPrefix(user+" "+strconv.Quote(a.Name)+" (unverified)", " ")
	case a.User != "":
		return user
	case a.Interface == kv.InterfaceCluster, a.Interface == kv.InterfaceEmbedded:
		return "(" + a.Interface + ")"
	}
	return "(anonymous)"
}

func sourceText(a *kv.Author) string {
	text := output.OrDash(output.ReplaceUnprintable(a.Interface))
	if a.Address.IsValid() {
		text += " from " + a.Address.String()
	}
	return text
}

// noteText returns a one-line note about a change, such as: undo of revision 7: "wrong port". The
// result is empty if the change has no message and refers to no other revision.
func noteText(a *kv.Author) string {
	var parts []string
	if a.Reverts != 0 {
		parts = append(parts, fmt.Sprint("undo of revision ", a.Reverts))
	}
	if a.Restores != 0 {
		parts = append(parts, fmt.Sprint("undo to the state of revision ", a.Restores))
	}
	if a.Continues != 0 {
		parts = append(parts, fmt.Sprint("continues the change that starts at revision ", a.Continues))
	}
	if a.Message != "" {
		parts = append(parts, strconv.Quote(a.Message))
	}
	return strings.Join(parts, ": ")
}

// changeText returns the lines that describe a recorded change.
func changeText(p *cmdutil.Printer, c *kv.KeyChange) string {
	first, rest, _ := strings.Cut(valuesText(p, c), "\n")
	return first + lifetimeNote(c) + "\n" + rest
}

// lifetimeNote describes a key's lease or TTL for the output of 'concord history', such as " (with
// TTL 30s)". It returns "" if there is nothing to say.
func lifetimeNote(c *kv.KeyChange) string {
	var parts []string
	// Label special keys, such as those of a lock or a queue.
	if class := keyclass.OfChange(c.Prev, c.New); class != "" {
		parts = append(parts, string(class))
	}
	switch {
	case c.Expired:
		parts = append(parts, lifetimeText(c.Prev)+" expired")
	case c.TTL != 0:
		parts = append(parts, "with TTL "+kv.FormatDuration(c.TTL))
	case c.New != nil && c.New.Lease != 0:
		parts = append(parts, "with "+lifetimeText(c.New))
	case c.New == nil && c.Prev != nil && c.Prev.Lease != 0:
		parts = append(parts, "had "+lifetimeText(c.Prev))
	case parts == nil:
		return ""
	}
	return " (" + strings.Join(parts, ", ") + ")"
}

func valuesText(p *cmdutil.Printer, c *kv.KeyChange) string {
	if c.Omitted == 0 {
		return differenceText(p, history.Change{Key: c.Key, Old: c.Prev, New: c.New})
	}
	sign, why := "~", "values are not recorded"
	if c.Prev == nil {
		sign = "+"
	} else if c.New == nil {
		sign = "-"
	}
	switch c.Omitted {
	case kv.ValuePurged:
		why = "values were purged"
	case kv.ValueTooLarge:
		why = "values were too large for the journal"
	}
	return fmt.Sprintf("%s %s (%s)\n", sign, output.Printable(c.Key), why)
}

// differenceText returns the lines that describe a change of the value and of the lifetime.
func differenceText(p *cmdutil.Printer, c history.Change) string {
	if c.Old == nil || c.New == nil {
		return p.ValueDiff(c.Key, valueOf(c.Old), valueOf(c.New))
	}
	head, before, after, text := "~ "+output.Printable(c.Key), lifetimeText(c.Old), lifetimeText(c.New), ""
	sameValue := bytes.Equal(c.Old.Value, c.New.Value)
	if !sameValue {
		text = p.ValueDiff(c.Key, valueOf(c.Old), valueOf(c.New))
	}
	switch {
	case before != after:
		return fmt.Sprintf("%s%s (%s -> %s)\n", text, head, before, after)
	case sameValue && c.Old.Expires != c.New.Expires:
		return head + " (same value, another TTL)\n"
	case sameValue:
		return head + " (same value)\n"
	}
	return text
}

// valueOf returns the value of k. The result is nil only if the key does not exist; an empty value
// is an empty slice.
func valueOf(k *kv.KeyValue) []byte {
	switch {
	case k == nil:
		return nil
	case k.Value == nil:
		return []byte{}
	}
	return k.Value
}

func lifetimeText(k *kv.KeyValue) string {
	switch {
	case k.Lease != 0 && k.Expires != 0:
		return "TTL and lease " + k.Lease.String()
	case k.Lease != 0:
		return "lease " + k.Lease.String()
	case k.Expires != 0:
		return "TTL"
	}
	return "permanent"
}

func summaryText(changes []history.Change) string {
	var created, deleted int
	for _, c := range changes {
		if c.Old == nil {
			created++
		} else if c.New == nil {
			deleted++
		}
	}
	return fmt.Sprintf("%d new, %d changed, %d deleted", created, len(changes)-created-deleted, deleted)
}
