package config

import (
	"cmp"
	"errors"
	"log/slog"

	"github.com/concord-kv/concord/internal/keys/report"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/kv"
)

// Report starts sending status reports to the cluster, under the given name, until b is closed.
// They say which configuration revision b uses, and whether b has rejected a newer one. They
// contain no values. Further calls have no effect.
//
// Report returns [kv.ErrUnsupported] unless b reads from a Concord client or member. Later failures
// are logged to [slog.Default].
func (b *Binding[T]) Report(name string) error {
	registry, ok := b.source.store.(kv.ReaderRegistry)
	if !ok {
		registry = wiring.Find(b.source.store, nil).Readers
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case registry == nil:
		return kv.ErrUnsupported
	case name == "":
		return kv.Errorf(kv.InvalidArgument, "the name of the report is empty")
	case b.reporter == nil && !b.ended:
		b.reporter = report.Start(b.source.ctx, registry, name, func(err error) {
			slog.Warn("cannot report the state of the configuration", "error", err)
		})
		b.reporter.Update(b.describe)
	}
	return nil
}

// describe fills the report. The caller holds mu.
func (b *Binding[T]) describe(r *kv.ConfigReader) {
	r.Prefixes = []string{b.source.prefix}
	if b.source.single {
		r.Prefixes, r.Keys = nil, r.Prefixes
	}
	r.Revision, r.Rejected, r.Reason = int64(b.revision), int64(b.rejected), ""
	// The reason omits values and key names, because a reader of only one of the keys sees it.
	switch invalid, isInvalid := errors.AsType[typeError](b.err); {
	case b.rejected == 0:
	case isInvalid:
		r.Reason = "a value does not fit a field of the type " + cmp.Or(invalid.target.Name(), invalid.target.Kind().String())
	case errors.Is(b.err, kv.ErrKeyNotFound):
		r.Reason = "the keys are missing"
	default:
		r.Reason = "Validate has failed"
	}
}

func (b *Binding[T]) endReport() {
	b.mu.Lock()
	b.ended = true
	b.mu.Unlock()
	b.reporter.Close(false)
}
