package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

// Errors for the value of --at. Each completes the message "invalid value X for --at: ".
var (
	errPastTime = errors.New("must be a duration before now, for example 90s, or a time, " +
		"for example '2026-01-31 12:00' or 2026-01-31T12:00:00Z")
	errFutureTime = errors.New("must be in the past")
)

// timeLayouts are the formats of a time in --at. A time without a zone is a local time.
var timeLayouts = []string{time.RFC3339, "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateTime, "2006-01-02 15:04"}

// pastTime is the value of --at. It is zero without the flag.
type pastTime struct{ time.Time }

func (p *pastTime) Set(text string) error {
	var ago TTL
	if ago.Set(text) == nil {
		p.Time = time.Now().Add(-time.Duration(ago))
		return nil
	}
	for _, layout := range timeLayouts {
		if t, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			if t.After(time.Now()) {
				return errFutureTime
			}
			p.Time = t
			return nil
		}
	}
	return errPastTime
}

func (p pastTime) String() string {
	if p.IsZero() {
		return ""
	}
	return p.Format(time.RFC3339)
}

func (p pastTime) Type() string { return "time" }

// AddStateFlags adds the flags --rev and --at, which select the state that a command reads. The command must
// connect with [Env.WithState].
func (env *Env) AddStateFlags(flags *pflag.FlagSet, rev *NonNegative) {
	flags.Var(rev, "rev", "read at this revision; 0 means the latest revision")
	flags.Var(&env.at, "at", "read the state at this time: a duration before now, such as 90s, or a time, such as '2026-01-31 12:00'. "+
		"The state can be a few seconds older")
}

// WithState is like WithClient. If --at is set, WithState first finds the revision at that time and
// stores it in *rev.
func (env *Env) WithState(ctx context.Context, rev *kv.Revision, f func(context.Context, *client.Client) error) error {
	if env.at.IsZero() {
		return env.WithClient(ctx, f)
	}
	if *rev != 0 {
		return Usagef("--rev and --at cannot be combined")
	}
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) (err error) {
		if *rev, err = c.RevisionAgo(ctx, max(0, time.Since(env.at.Time))); err != nil {
			return fmt.Errorf("read the state at %v: %w", env.at, err)
		}
		return f(ctx, c)
	})
}
