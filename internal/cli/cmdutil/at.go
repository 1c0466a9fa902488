package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/filter"
	"github.com/concord-kv/concord/internal/text/pasttime"
	"github.com/concord-kv/concord/kv"
)

// PastTime is a flag value: a moment in the past. It is zero without the flag.
type PastTime struct{ time.Time }

// TimeFormats describes a [PastTime] in the help of a flag.
const TimeFormats = "a duration before now, such as 90s or 1d, or a time, such as 14:05, 'yesterday 17:00' or '2026-01-31 12:00'"

func (p *PastTime) Set(text string) error {
	m, err := pasttime.ParseLocal(text)
	p.Time = m.Time
	return err
}

func (p PastTime) String() string {
	if p.IsZero() {
		return ""
	}
	return LocalTime(p.Time)
}

func (p PastTime) Type() string { return "time" }

// LocalTime returns t in the local time zone, with the name of the zone.
func LocalTime(t time.Time) string { return pasttime.Format(t.Local()) }

// Revision returns the revision that was current at the time p. If the cluster's history is
// disabled or does not cover p, the result can be from a few seconds before p.
func (p PastTime) Revision(ctx context.Context, c *client.Client) (kv.Revision, error) {
	rev, err := c.RevisionAtTime(ctx, p.Time)
	isEtcd := kv.CodeOf(err) == kv.Unsupported
	if errors.Is(err, kv.ErrHistoryDisabled) || errors.Is(err, kv.ErrHistoryGap) || isEtcd {
		rev, err = c.RevisionAgo(ctx, max(0, time.Since(p.Time)))
	}
	if err != nil {
		return 0, fmt.Errorf("read the state at %v: %w", p, err)
	}
	return rev, nil
}

// EndOfSecond extends a time in whole seconds to the end of that second: 14:05:07 becomes
// 14:05:07.999. It does not change the zero time, or a time with a fraction.
func (p PastTime) EndOfSecond() time.Time {
	if p.IsZero() || p.Nanosecond() != 0 {
		return p.Time
	}
	return p.Add(time.Second - time.Millisecond)
}

// NoteSameSecond prints a note if keys changed after the time p, but within the same second. This
// can surprise users: a change at 12:00:00.5 is displayed as 12:00:00, yet a read at 12:00:00 does
// not see it. rev is the revision at the time p.
func (p PastTime) NoteSameSecond(ctx context.Context, c *client.Client, stderr io.Writer, rev kv.Revision) {
	if p.EndOfSecond().Equal(p.Time) {
		return
	}
	if last, err := c.RevisionAtTime(ctx, p.EndOfSecond()); err == nil && last > rev {
		fmt.Fprintf(stderr, "note: %v means the start of this second; the state after its changes has the revision %d\n", p, last)
	}
}

// AddStateFlags adds the flags --rev and --at, which select the state that a command reads. The
// command must connect with [Env.WithState].
func (env *Env) AddStateFlags(flags *pflag.FlagSet, rev *flagvalue.NonNegative) {
	flags.Var(rev, "rev", "read at this revision; 0 means the latest revision")
	flags.Var(&env.at, "at", "read the state at this time: "+TimeFormats)
}

// WithState is like WithClient, for commands that can read past values. It converts the flag --at,
// if set, to a revision in *rev.
func (env *Env) WithState(ctx context.Context, rev *kv.Revision, f func(context.Context, *State) error) error {
	if !env.at.IsZero() && *rev != 0 {
		return usererr.Usagef("--rev and --at cannot be combined")
	}
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
		if !env.at.IsZero() {
			if *rev, err = env.at.Revision(ctx, c); err != nil {
				return err
			}
			fmt.Fprintf(env.Err, "state at %v, revision %d\n", env.at, *rev)
			env.at.NoteSameSecond(ctx, c, env.Err, *rev)
		}
		s := &State{history.NewReader(c), c}
		if err = f(ctx, s); errors.As(err, new(*history.NotRecordedError)) && *rev != 0 {
			return usererr.WithHint(err, "Use a later revision. 'concord cluster history --enable' keeps future changes on disk.")
		} else if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
			return err
		}
		// Report the keys whose value at the requested revision is unknown. Reads through s have
		// skipped them without an error.
		unknown, gaps := s.Missing()
		if len(unknown) > 1 {
			PrintUnknown(env.Err, unknown)
		}
		PrintGaps(env.Err, gaps)
		if incomplete := s.Err(); incomplete != nil {
			return incomplete
		} else if err != nil && len(gaps) > 0 {
			return fmt.Errorf("it is unknown whether such keys existed: %w", kv.ErrHistoryGap)
		}
		return err
	})
}

// State reads keys at the current or a past revision. If the revision is compacted, State reads the
// keys from the cluster's history.
type State struct {
	*history.Reader
	client *client.Client
}

// Schemas returns the access to the current schemas.
func (s *State) Schemas() kv.SchemaAdmin { return s.client }

// Children is like [client.Client.Children].
func (s *State) Children(ctx context.Context, r kv.ChildrenRequest) (kv.ChildrenResult, error) {
	// Read a past revision through s instead of s.client, because s falls back to the on-disk
	// history if the revision is compacted.
	if r.Revision != 0 {
		return kv.Children(ctx, s, r)
	}
	return s.client.Children(ctx, r)
}

// Find is like [client.Client.Find].
func (s *State) Find(ctx context.Context, r kv.Range, where string) (client.FindResult, error) {
	res, err := s.client.Find(ctx, r, where)
	if !errors.Is(err, kv.ErrCompacted) {
		return res, err
	}
	f, err := filter.Compile(where)
	if err != nil {
		return res, err
	}
	found, err := filter.Find(ctx, s, r, f)
	return client.FindResult(found), err
}

// PrintGaps prints the revisions that the history lacks.
func PrintGaps(stderr io.Writer, gaps []kv.HistoryGap) {
	for _, gap := range gaps {
		fmt.Fprintf(stderr, "note: the history lacks %v\n", gap)
	}
}

// PrintUnknown prints the keys whose value at a past revision could not be determined, each with
// the reason.
func PrintUnknown(stderr io.Writer, keys []kv.UnknownKey) {
	for _, k := range keys {
		fmt.Fprintf(stderr, "unknown: %s, because %s\n", output.Printable(k.Key), history.Reason(k.Reason.String()).Explain())
	}
}
