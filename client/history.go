package client

import (
	"context"
	"errors"
	"iter"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/clockdiff"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// The methods in this file need a Concord server with a history. With other servers, their errors
// have the code [kv.Unsupported]. Package history builds diff, blame and undo on them.

var _ kv.History = (*Client)(nil)

// Records implements [kv.History]. q.Revisions can contain only about 1,000 revisions, because they
// are sent in the URL.
func (c *Client) Records(ctx context.Context, q kv.HistoryQuery) (kv.HistoryPage, error) {
	revisions := make([]string, len(q.Revisions))
	for i, rev := range q.Revisions {
		revisions[i] = decimal(rev)
	}
	query := queryOf(map[string]string{
		"key": string(q.Key), "end": string(q.End), "series": wire.SeriesNames(q.Series), "rev": strings.Join(revisions, ","),
		"since": timeText(q.Since), "until": timeText(q.Until), "author": q.Author, "continue": q.Continue,
		"min-rev": decimal(q.MinRevision), "max-rev": decimal(q.MaxRevision), "limit": decimal(q.Limit), "consistency": q.Level.String(),
		"own": strconv.FormatBool(q.Own), "no-values": strconv.FormatBool(q.NoValues), "no-changes": strconv.FormatBool(q.NoChanges),
	})
	endpoint := &wire.GetHistory
	if q.Audit {
		endpoint = &wire.GetAudit
	}
	if q.OnlyDeletions {
		query.Set("only-deletions", "true")
	}
	if q.HideRoutine {
		query.Set("hide-routine", "true")
	}
	page, err := sendTo(ctx, c, endpoint, "", query, wire.None{})
	return wire.ToHistoryPage(&page), err
}

// onlyEndpoint is a context key. [Client.EachJournal] uses it to send a request to one specific
// endpoint.
type onlyEndpoint struct{ client *Client }

// EachJournal helps to find history records that only some members have. It yields one context per
// known endpoint. A [kv.History] method that is called with such a context queries only that
// endpoint.
func (c *Client) EachJournal(ctx context.Context) iter.Seq[context.Context] {
	return func(yield func(context.Context) bool) {
		c.LearnedEndpoints(ctx) // waits for the first search
		for _, e := range c.endpoints() {
			if !yield(context.WithValue(ctx, onlyEndpoint{client: c}, e)) {
				return
			}
		}
	}
}

func (c *Client) RangeAt(ctx context.Context, r kv.PastRange) (kv.PastRangeResult, error) {
	if len(r.Key) == 0 {
		return kv.PastRangeResult{}, kv.ErrEmptyKey
	}
	page, err := sendTo(ctx, c, &wire.GetHistoryState, "", queryOf(map[string]string{
		"key": string(r.Key), "end": string(r.End), "rev": decimal(r.Revision), "limit": decimal(r.Limit),
		"keys-only": strconv.FormatBool(r.KeysOnly), "consistency": r.Level.String(),
	}), wire.None{})
	if err != nil {
		return kv.PastRangeResult{}, err
	}
	return wire.ToPastKeys(&page)
}

// RevisionAtTime implements [kv.History]. It also fails with the code [kv.FailedPrecondition] while
// the clocks of this machine and of the member differ by more than a minute.
func (c *Client) RevisionAtTime(ctx context.Context, t time.Time) (kv.Revision, error) {
	ctx, clocks := clockdiff.Measure(ctx)
	res, err := sendTo(ctx, c, &wire.GetHistoryRevision, "", url.Values{"at": {t.UTC().Format(time.RFC3339Nano)}}, wire.None{})
	// After these errors, callers estimate the revision from the age of t, which needs a clock too.
	isUnrecorded := errors.Is(err, kv.ErrHistoryDisabled) || errors.Is(err, kv.ErrHistoryGap)
	dependsOnClocks := err == nil || isUnrecorded
	if dependsOnClocks && clocks.IsLarge() {
		return 0, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the time is ambiguous, because %v", clocks),
			"synchronize the clocks, or select the state by its revision")
	}
	return res.Revision, err
}

// HistoryStatus implements [kv.History]. The result describes the journal of the first member that
// responds.
func (c *Client) HistoryStatus(ctx context.Context) (kv.HistoryStatus, error) {
	status, err := send(ctx, c, &wire.GetHistoryStatus, wire.None{})
	return wire.ToHistoryStatus(&status), err
}

func (c *Client) ChangeHistory(ctx context.Context, change kv.HistoryChange) error {
	_, err := send(ctx, c, &wire.ChangeHistory, wire.FromHistoryChange(&change))
	return err
}

func (c *Client) Purge(ctx context.Context, key, end []byte) (kv.PurgeResult, error) {
	purged, err := send(ctx, c, &wire.Purge, wire.SelectKeys(key, end))
	return wire.ToPurged(&purged), err
}

// RequestLimits returns the limits that a member applies to requests. It asks the first endpoint
// that responds.
func (c *Client) RequestLimits(ctx context.Context) (kv.Limits, error) {
	limits, err := send(ctx, c, &wire.GetLimits, wire.None{})
	return kv.Limits(limits), err
}

// queryOf returns a query with the parameters that are not empty.
func queryOf(params map[string]string) url.Values {
	query := url.Values{}
	for name, value := range params { // Encode sorts them
		if value != "" {
			query.Set(name, value)
		}
	}
	return query
}

// decimal returns n as text, or "" for 0.
func decimal[N ~int | ~int64](n N) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatInt(int64(n), 10)
}

func timeText(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339Nano)
}
