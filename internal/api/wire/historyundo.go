package wire

import (
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// Difference is [history.Difference] in JSON.
type Difference struct {
	From    kv.Revision  `json:"from" doc:"The revision of the old state."`
	To      kv.Revision  `json:"to" doc:"The revision of the new state."`
	Changes []KeyChange  `json:"changes"`
	Unknown []OmittedKey `json:"unknown" doc:"The keys for which a state is unknown."`
	Gaps    []HistoryGap `json:"gaps" doc:"Keys that were deleted in these gaps can be missing."`
	Next    string       `json:"next,omitempty" doc:"Missing on the last page. Request further pages with the parameters rev and to-rev."`
	Hidden  int          `json:"hidden,omitempty" doc:"The number of omitted keys below _concord/. A prefix that starts with _concord/ selects them."`
}

func fromChange(c *history.Change) KeyChange {
	return KeyChange{
		KeyName: keyName(c.Key), Change: ChangeName(c.Old, c.New), Old: fromVersion(c.Old, true), New: fromVersion(c.New, true),
		Class: keyclass.OfChange(c.Old, c.New),
	}
}

// FromDifference converts a difference.
func FromDifference(d *history.Difference) Difference {
	return Difference{
		d.From, d.To, convertAll(d.Changes, fromChange), convertAll(d.Unknown, fromUnknown), FromGaps(d.Gaps), fromNext(d.Next), d.Hidden,
	}
}

// LastChange is [history.LastChange] in JSON.
type LastChange struct {
	KeyName
	Revision kv.Revision    `json:"revision"`
	Record   *HistoryRecord `json:"record,omitempty" doc:"Time and author; missing if the revision is in a gap."`
}

// Blame is [history.BlameResult] in JSON.
type Blame struct {
	Keys     []LastChange `json:"keys"`
	Gaps     []HistoryGap `json:"gaps"`
	Next     string       `json:"next,omitempty" doc:"Missing on the last page."`
	Revision kv.Revision  `json:"revision"`
	Hidden   int          `json:"hidden,omitempty" doc:"The number of omitted keys below _concord/. A prefix that starts with _concord/ selects them."`
}

// FromBlame converts a result.
func FromBlame(b *history.BlameResult) Blame {
	keys := convertAll(b.Keys, func(k *history.LastChange) LastChange {
		out := LastChange{KeyName: keyName(k.Key), Revision: k.Revision}
		if k.Record != nil {
			out.Record = new(FromRecord(k.Record, false))
		}
		return out
	})
	return Blame{keys, FromGaps(b.Gaps), fromNext(b.Next), b.Revision, b.Hidden}
}

// KeySelection is the part of a request body that selects one key, a key range or a prefix.
type KeySelection struct {
	Key          *string `json:"key,omitempty" input:"nonnull" doc:"One key, or the first key of a range."`
	KeyBase64    string  `json:"key_base64,omitempty"`
	End          *string `json:"end,omitempty" input:"nonnull" doc:"With key: the end of the range, which is not included."`
	EndBase64    string  `json:"end_base64,omitempty"`
	Prefix       *string `json:"prefix,omitempty" input:"nonnull" doc:"All keys that start with this text. It must not be empty."`
	PrefixBase64 string  `json:"prefix_base64,omitempty"`
}

// SelectKeys converts the bounds of a [kv.Range] to their JSON form: a single key, a prefix or a
// range.
func SelectKeys(key, end []byte) (s KeySelection) {
	switch {
	case len(key) == 0:
	case len(end) == 0:
		s.Key, s.KeyBase64 = TextOf(key)
	case string(end) == string(kv.Prefix(key)):
		s.Prefix, s.PrefixBase64 = TextOf(key)
	default:
		s.Key, s.KeyBase64 = TextOf(key)
		s.End, s.EndBase64 = TextOf(end)
	}
	return s
}

// Range returns the key range that s selects; it is the inverse of [SelectKeys]. It rejects a key,
// end or prefix that is an empty string, because this often comes from a variable that the client
// has not set.
func (s *KeySelection) Range() (key, end []byte, err error) {
	var prefix []byte
	for _, f := range []struct {
		name    string
		text    *string
		encoded string
		to      *[]byte
	}{{"key", s.Key, s.KeyBase64, &key}, {"end", s.End, s.EndBase64, &end}, {"prefix", s.Prefix, s.PrefixBase64, &prefix}} {
		if f.text != nil && *f.text == "" {
			return nil, nil, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the field %s is empty; nothing was done", f.name),
				`check that the variable in the request is set; "key": "\u0000", "end": "\u0000" selects all keys`)
		}
		if *f.to, err = BytesOf(f.name, f.text, f.encoded); err != nil {
			return nil, nil, err
		}
	}
	switch {
	case prefix != nil && (key != nil || end != nil), key == nil && end != nil:
		return nil, nil, kv.Errorf(kv.InvalidArgument, "set either prefix, or key with an optional end; nothing was done")
	case prefix != nil:
		return prefix, kv.Prefix(prefix), nil
	}
	return key, end, nil
}

// UndoRequest is [history.UndoRequest] in JSON.
type UndoRequest struct {
	_ struct{} `doc:"Without revisions, rev and at, the undo reverts the last change with the same user and header Concord-Author." schema:"additionalProperties: false"`
	KeySelection
	Revisions []kv.Revision `json:"revisions,omitempty" input:"nonnull" doc:"The revisions to revert."`
	Rev       *kv.Revision  `json:"rev,omitempty" input:"nonnull" doc:"Restore the state of the selected keys at this revision."`
	At        *string       `json:"at,omitempty" input:"nonnull" doc:"Restore the state at this time: a duration before now, or a time with its zone."`
	Force     bool          `json:"force,omitempty" doc:"Also revert keys that have changed again after the revisions."`
	Partial   bool          `json:"partial,omitempty" doc:"Skip the keys that cannot be reverted, instead of failing."`
	Base      kv.Revision   `json:"base,omitempty" input:"nonnull" doc:"Fail if a key to write has changed after this revision."`
	DryRun    bool          `json:"dry_run,omitempty" doc:"Change nothing."`
	Limit     int           `json:"limit,omitempty" doc:"The maximum length of each list in the response; default 100, at most 10,000."`
}

// UndoResult describes a planned or a completed undo.
type UndoResult struct {
	Request      UndoRequest     `json:"request" doc:"The request that makes exactly these changes."`
	Reverts      []HistoryRecord `json:"reverts" doc:"Time and author of the revisions in the request."`
	Changes      []KeyChange     `json:"changes" doc:"The first changes; old is the state before the undo."`
	Keys         int             `json:"keys" doc:"The number of all changes."`
	Skipped      []OmittedKey    `json:"skipped" doc:"The first keys that the undo does not revert."`
	SkippedKeys  int             `json:"skipped_keys" doc:"The number of all skipped keys."`
	Gaps         []HistoryGap    `json:"gaps"`
	Transactions int             `json:"transactions"`
	Refusal      string          `json:"refusal,omitempty" doc:"The reason why the undo fails without force or partial."`
	Revisions    []kv.Revision   `json:"revisions" doc:"The revisions that the undo has written. To revert the undo, undo these."`
	Warning      string          `json:"warning,omitempty"`
	Cautions     []string        `json:"cautions,omitempty" doc:"Effects that the changes do not show, such as jobs that run again."`
}

// FromUndo returns the JSON form of an undo plan and its result. The limit caps the number of
// listed changes and of listed skipped keys.
func FromUndo(p *history.Plan, res *history.UndoResult, limit int, maxBytes int64) UndoResult {
	r := &p.Request
	out := UndoResult{
		Request: UndoRequest{KeySelection: SelectKeys(r.Key, r.End), Revisions: r.Revisions, Force: r.Force, Partial: r.Partial, Base: r.Base},
		Reverts: convertAll(p.Records, func(r *kv.HistoryRecord) HistoryRecord { return FromRecord(r, false) }),
		Skipped: convertAll(p.Skipped[:min(limit, len(p.Skipped))], func(s *history.Skipped) OmittedKey {
			return OmittedKey{keyName(s.Key), string(s.Reason)}
		}),
		Changes: []KeyChange{}, Keys: len(p.Changes), SkippedKeys: len(p.Skipped), Gaps: FromGaps(p.Gaps), Transactions: p.Transactions(),
		Revisions: append([]kv.Revision{}, res.Revisions...), Warning: res.Warning, Cautions: p.Cautions(),
	}
	if r.To != 0 {
		out.Request.Rev = &r.To
	}
	if err := p.Check(); err != nil {
		out.Refusal = err.Error()
	}
	// Stop early once the listed values add up to maxBytes.
	for i := 0; i < min(limit, len(p.Changes)) && maxBytes > 0; i++ {
		c := fromChange(&p.Changes[i])
		for _, v := range []*KeyVersion{c.Old, c.New} {
			if v != nil {
				maxBytes -= int64(v.Size)
			}
		}
		out.Changes = append(out.Changes, c)
	}
	return out
}
