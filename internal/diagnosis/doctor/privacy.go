package doctor

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/kv"
)

// hideKeys removes from the response r the names of the keys and key prefixes that the caller may
// not read.
func (d *Doctor) hideKeys(ctx context.Context, r *Response) {
	view := d.host.Machine.ViewAs(d.host.Access.Caller(ctx))
	defer view.Close()
	for i := range r.History.Findings {
		if f := &r.History.Findings[i]; f.Key != "" && view.AuthorizeRange([]byte(f.Key), kv.Prefix([]byte(f.Key))) != nil {
			hidden := kv.NewFinding(f.Kind, "", "keys that you may not read have a problem of the kind "+f.Kind,
				"repeat the command with a token that can read all keys")
			hidden.Began, hidden.Ended = f.Began, f.Ended
			*f = episode{Finding: hidden, Quiet: f.Quiet}
		}
	}
	if services := []byte(servicekey.Services); view.AuthorizeRange(services, kv.Prefix(services)) != nil {
		r.History.hideServices()
	}
	for i := range r.Keys {
		if key, err := strconv.Unquote(r.Keys[i].Key); err != nil || view.AuthorizeRange([]byte(key), nil) != nil {
			r.Keys[i].Key = ""
		}
	}
}

// showsDetails reports whether the response to r may contain [kv.Finding.Detail]. The files are for
// a bug report, which strangers read.
func (d *Doctor) showsDetails(ctx context.Context, r kv.DiagnosisRequest) bool {
	caller := d.host.Machine.Subject(d.host.Access.Caller(ctx))
	return caller.IsRoot() && !r.Files
}

// withoutDetails returns a copy of h without [kv.Finding.Detail].
func (h *history) withoutDetails() history {
	public := *h
	public.Findings = slices.Clone(h.Findings)
	for i := range public.Findings {
		public.Findings[i].Detail = ""
	}
	return public
}

// aboutServices contains parts of the log messages and of the names of tasks whose details can name
// a service.
var aboutServices = []string{"of the service", "service instances", "service registry", "health check", "cannot encode a response"}

// hideServices removes the details of the events and of the failed tasks that concern services. It
// works on the text, because the records of older releases have nothing else.
func (h *history) hideServices() {
	for i := range h.Events {
		h.Events[i].Text = cutDetails(h.Events[i].Text, ", ")
	}
	for i := range h.Findings {
		if f := &h.Findings[i]; f.Kind == kinds.Task {
			f.Problem = cutDetails(f.Problem, ": ")
			f.FirstProblem = cutDetails(f.FirstProblem, ": ")
		}
	}
}

// cutDetails cuts a text about services at its first separator.
func cutDetails(text, separator string) string {
	summary, _, hasDetails := strings.Cut(text, separator)
	for _, words := range aboutServices {
		if hasDetails && strings.Contains(text, words) {
			return summary + " (the details need the permission to read all services)"
		}
	}
	return text
}
