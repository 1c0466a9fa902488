// Package historyapi implements the routes of Concord's HTTP API for the history of keys, for undo
// and for the audit. Package wire declares them.
package historyapi

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

type api struct {
	journal kv.History     // nil if the member has none
	schemas kv.SchemaAdmin // nil if it has none
	limits  kv.Limits
}

// Routes returns the routes of this package. journal is the on-disk history of the keys. If it is
// nil, the routes return an error with the code [kv.Unsupported].
func Routes(journal kv.History, schemas kv.SchemaAdmin, limits kv.Limits) []httpapi.Route {
	a := &api{journal, schemas, limits.WithDefaults()}
	return []httpapi.Route{
		bind(a, &wire.GetHistory, func(r *httpapi.Request, _ *wire.None) (wire.HistoryPage, error) { return a.records(r, false) }),
		bind(a, &wire.GetAudit, func(r *httpapi.Request, _ *wire.None) (wire.HistoryPage, error) { return a.records(r, true) }),
		bind(a, &wire.GetHistoryRevision, a.revision),
		bind(a, &wire.GetHistoryState, a.state),
		bind(a, &wire.GetDiff, a.diff),
		bind(a, &wire.GetBlame, a.blame),
		bind(a, &wire.Undo, a.undo),
		bind(a, &wire.Purge, a.purge),
		bind(a, &wire.GetHistoryStatus, a.status),
		bind(a, &wire.ChangeHistory, a.change),
		httpapi.Bind(&wire.GetLimits, func(context.Context, *wire.None) (wire.Limits, error) { return wire.Limits(a.limits), nil }),
	}
}

func bind[Q, A any](a *api, e *wire.Endpoint[Q, A], handle func(*httpapi.Request, *Q) (A, error)) httpapi.Route {
	return httpapi.BindRequest(e, func(r *httpapi.Request, body *Q) (none A, _ error) {
		if a.journal == nil {
			return none, kv.WithNextStep(kv.ErrUnsupported, "the program that runs this member does not support the history; see its log")
		}
		return handle(r, body)
	})
}

// jsonCopies is the number of copies of a result that are in memory while the result is encoded.
const jsonCopies = 3

func reserveFor(r *httpapi.Request) func(int64) error {
	return func(bytes int64) error { return r.Store.Reserve(jsonCopies * bytes) }
}

func (a *api) records(r *httpapi.Request, audit bool) (wire.HistoryPage, error) {
	p := params{Params: &r.Params}
	q := kv.HistoryQuery{
		Audit: audit, MinRevision: kv.Revision(p.Number("min-rev")), MaxRevision: kv.Revision(p.Positive("max-rev")),
		Since: p.time("since"), Until: p.time("until"), Author: p.Text("author"), Own: p.Flag("own"),
		NoValues: p.Flag("no-values"), NoChanges: p.Flag("no-changes"), Limit: p.limit(), Continue: p.TextOrEmpty("continue"),
		Revisions: p.revisions(), Series: p.series(), Level: p.level(), Reserve: reserveFor(r),
		HideRoutine: p.Flag("hide-routine"), OnlyDeletions: p.Flag("only-deletions"),
	}
	if p.Has("key") || p.Has("end") || p.TextOrEmpty("prefix") != "" {
		q.Key, q.End = p.keys()
	}
	if err := p.Err(); err != nil {
		return wire.HistoryPage{}, err
	}
	page, err := a.journal.Records(r.Context(), q)
	return wire.FromHistoryPage(&page, !audit && !q.NoValues), err
}

func (a *api) revision(r *httpapi.Request, _ *wire.None) (wire.Revision, error) {
	p := params{Params: &r.Params}
	t := p.parseTime("at")
	if err := p.Err(); err != nil {
		return wire.Revision{}, err
	}
	rev, err := a.journal.RevisionAtTime(r.Context(), t)
	return wire.Revision{Revision: rev}, err
}

// stateRevision returns the revision that a request asks for, or 0 if it asks for none. The
// arguments "rev" and "at" name the query parameters that can hold a revision number and a time,
// respectively.
func (a *api) stateRevision(ctx context.Context, p *params, rev, at string) (kv.Revision, error) {
	number, t := kv.Revision(p.Positive(rev)), p.time(at)
	if p.Has(rev) && p.Has(at) {
		p.fail("set one of them", "the parameters %q and %q cannot be combined", rev, at)
	}
	// Fail if any query parameter parsed so far was invalid, including those that the caller has
	// parsed.
	if err := p.Err(); err != nil || !p.Has(at) {
		return number, err
	}
	return a.journal.RevisionAtTime(ctx, t)
}

func (a *api) state(r *httpapi.Request, _ *wire.None) (out wire.PastKeys, err error) {
	p := params{Params: &r.Params}
	read := kv.PastRange{Limit: p.limit(), KeysOnly: p.Flag("keys-only"), Level: p.level(), Reserve: reserveFor(r)}
	read.Key, read.End = p.keys()
	if start := p.start(); len(read.End) > 0 && string(start) > string(read.Key) {
		read.Key = start
	}
	if read.Revision, err = a.stateRevision(r.Context(), &p, "rev", "at"); err != nil {
		return out, err
	}
	res, err := a.journal.RangeAt(r.Context(), read)
	return wire.FromPastKeys(&read, &res), err
}

func (a *api) diff(r *httpapi.Request, _ *wire.None) (out wire.Difference, err error) {
	p := params{Params: &r.Params}
	request := history.DiffRequest{Limit: p.limit(), Start: p.start(), Reserve: reserveFor(r)}
	request.Key, request.End = p.keys()
	if !p.Has("rev") && !p.Has("at") {
		p.fail("select the old state, as in at=1h", `missing parameter "rev" or "at"`)
	}
	if request.From, err = a.stateRevision(r.Context(), &p, "rev", "at"); err != nil {
		return out, err
	}
	if request.To, err = a.stateRevision(r.Context(), &p, "to-rev", "to-at"); err != nil {
		return out, err
	}
	d, err := history.Diff(r.Context(), history.Join(r.Store, a.journal), request)
	return wire.FromDifference(&d), err
}

func (a *api) blame(r *httpapi.Request, _ *wire.None) (wire.Blame, error) {
	p := params{Params: &r.Params}
	request := history.BlameRequest{Limit: p.limit(), Start: p.start()}
	request.Key, request.End = p.keys()
	if err := p.Err(); err != nil {
		return wire.Blame{}, err
	}
	res, err := history.Blame(r.Context(), history.Join(r.Store, a.journal), request)
	return wire.FromBlame(&res), err
}

func (a *api) purge(r *httpapi.Request, keys *wire.KeySelection) (wire.Purged, error) {
	key, end, err := keys.Range()
	if err != nil {
		return wire.Purged{}, err
	}
	if key == nil {
		return wire.Purged{}, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "missing field key or prefix; nothing was done"),
			"write the request as in "+wire.Purge.Example)
	}
	res, err := a.journal.Purge(r.Context(), key, end)
	return wire.FromPurged(&res), err
}

func (a *api) status(r *httpapi.Request, _ *wire.None) (wire.HistoryStatus, error) {
	s, err := a.journal.HistoryStatus(r.Context())
	return wire.FromHistoryStatus(&s), err
}

func (a *api) change(r *httpapi.Request, body *wire.HistoryChange) (wire.HistoryStatus, error) {
	change, err := wire.ToHistoryChange(body)
	if err == nil {
		err = a.journal.ChangeHistory(r.Context(), change)
	}
	if err != nil {
		return wire.HistoryStatus{}, err
	}
	return a.status(r, nil)
}

// params parses the query parameters of a request to the history API. Its method Err returns the
// first parsing error.
type params struct {
	*httpapi.Params
	err error
}

func (p *params) Err() error { return cmp.Or(p.Params.Err(), p.err) }

func (p *params) fail(next, format string, args ...any) {
	p.err = cmp.Or(p.err, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, format, args...), next))
}

// keys returns the key range that the query parameters "key", "end" and "prefix" select. An empty
// prefix selects all keys.
func (p *params) keys() (key, end []byte) {
	switch prefix := []byte(p.TextOrEmpty("prefix")); {
	case p.Has("prefix") && (p.Has("key") || p.Has("end")):
		p.fail("set one of them", `the parameters "prefix" and "key" cannot be combined`)
	case len(prefix) > 0:
		return prefix, kv.Prefix(prefix)
	case p.Has("prefix"):
		return []byte{0}, []byte{0}
	case p.Text("key") == "":
		p.fail("select keys, as in prefix=app/", `missing or empty parameter "key" or "prefix"`)
	}
	return []byte(p.Text("key")), []byte(p.Text("end"))
}

func (p *params) limit() int {
	return int(min(cmp.Or(p.Positive("limit"), kv.DefaultHistoryLimit), kv.MaxHistoryLimit))
}

func (p *params) start() []byte {
	key, err := wire.ToNext(p.TextOrEmpty("start"))
	p.err = cmp.Or(p.err, err)
	return key
}

// time parses the query parameter with the given name as a point in time. It returns the zero time
// if the parameter is missing.
func (p *params) time(name string) time.Time {
	if !p.Has(name) {
		return time.Time{}
	}
	return p.parseTime(name)
}

func (p *params) parseTime(name string) time.Time {
	// Accept an RFC 3339 time even if it is in the future, because the client's clock may be ahead
	// of this member's clock.
	if t, err := time.Parse(time.RFC3339, p.Text(name)); err == nil {
		return t
	}
	m, err := httpapi.PastTime(name, p.Text(name))
	p.err = cmp.Or(p.err, err)
	return m.Time
}

func (p *params) level() kv.ReadLevel {
	level, err := kv.ParseReadLevel(cmp.Or(p.Text("consistency"), "strong"))
	p.err = cmp.Or(p.err, err)
	return level
}

func (p *params) series() kv.Series {
	set, ok := wire.ParseSeries(p.Text("series"))
	if !ok {
		p.fail("write main, busy or admin, separated by commas", `invalid value of the parameter "series"`)
	}
	return set
}

func (p *params) revisions() (all []kv.Revision) {
	if !p.Has("rev") {
		return nil
	}
	for text := range strings.SplitSeq(p.Text("rev"), ",") {
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil || n < 1 {
			p.fail("write revisions, as in rev=17,18", `invalid value of the parameter "rev"`)
			return nil
		}
		all = append(all, kv.Revision(n))
	}
	return all
}
