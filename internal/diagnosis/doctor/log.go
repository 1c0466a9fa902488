package doctor

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/sys/logqueue"
	"github.com/concord-kv/concord/kv"
)

// These lists help to decide which log messages a [Record] stores. A message that matches neither
// list is stored only if it is a warning or an error.
var (
	// recorded contains the prefixes of the log messages that a [Record] stores although they are
	// neither warnings nor errors.
	recorded = []string{
		"member starts", "member stops", "cluster formed", "joined the", "left the", "leader elected", "leadership", "membership changed",
	}
	// ignored contains the prefixes of the warnings that a [Record] does not store, because they
	// are frequent or can contain keys.
	ignored = []string{"slow request", logged.SchemaViolated, "a function that observes"}
)

// Logger wraps the given logger. The wrapper also stores logged events in r. If a log line contains
// a member ID, the wrapper adds the member's name.
func (r *Record) Logger(next *slog.Logger) *slog.Logger {
	logqueue.Observe(next, r.warnings.observe) // other parts of the process can use next directly
	return slog.New(handler{Handler: next.Handler(), record: r})
}

type handler struct {
	slog.Handler
	record *Record
}

func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo || h.Handler.Enabled(ctx, level)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{Handler: h.Handler.WithAttrs(attrs), record: h.record}
}

func (h handler) Handle(ctx context.Context, line slog.Record) error {
	h.record.warnings.observe(line)
	named := line.Clone()
	details := ""
	for a := range line.Attrs {
		value := a.Value.String()
		if name := h.record.nameOf(value); name != "" {
			named.AddAttrs(slog.String(a.Key+"_name", name))
			value = name
		}
		if a.Key != "stack" && a.Key != "panic" {
			details += ", " + a.Key + ": " + value
		}
	}
	starts := func(prefix string) bool { return strings.HasPrefix(line.Message, prefix) }
	// Record the message "leader elected" only on the new leader, because the other members do not
	// know the reason for the election.
	otherWasElected := starts("leader elected") && !strings.Contains(details, "role: leader")
	isListed := slices.ContainsFunc(recorded, starts)
	isMilestone := isListed && !otherWasElected
	isProblem := line.Level >= slog.LevelWarn && !slices.ContainsFunc(ignored, starts)
	if isMilestone || isProblem {
		h.record.addEvent(line.Message, details, !isListed)
	}
	if !h.Handler.Enabled(ctx, line.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, named)
}

func (r *Record) nameOf(id string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.names[id]
}

// setMembers gives the Record its own copy of the member names. Reading the real member list while
// logging could deadlock, because the code that logs may hold the list's lock.
func (r *Record) setMembers(members []kv.Member) {
	names := map[string]string{}
	var pairs []string
	for _, m := range members {
		if id := m.ID.String(); m.Name != "" && len(id) > 8 { // a short ID could be any number
			names[id] = m.Name
			pairs = append(pairs, id, m.Name)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !maps.Equal(names, r.names) {
		// Replace member IDs by names in the events that are already recorded.
		replacer := strings.NewReplacer(pairs...)
		for i := range r.history.Events {
			r.history.Events[i].Text = replacer.Replace(r.history.Events[i].Text)
		}
	}
	r.names = names
}

// lastError returns the newest recent event that has an error, or "".
func (r *Record) lastError() string {
	for _, e := range slices.Backward(r.since(untilRepeated).Events) {
		if strings.Contains(e.Text, ", error: ") {
			return e.Text
		}
	}
	return ""
}

// addLastErrors completes the findings that measure only the state of a member, and not its cause.
func addLastErrors(all []kv.Finding, members []kv.MemberOverview, responses []*Response) {
	for i := range all {
		f := &all[i]
		m := slices.IndexFunc(members, func(m kv.MemberOverview) bool { return m.Label() == f.Member })
		hasError := m >= 0 && responses[m] != nil && responses[m].LastError != ""
		if hasError && f.Ended == 0 && kinds.Has(f.Kind, kinds.ShowsLastError) {
			f.Detail = shorten("the last error in its log: " + responses[m].LastError)
		}
	}
}
