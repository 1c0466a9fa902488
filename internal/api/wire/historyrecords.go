package wire

import (
	"cmp"
	"encoding/base64"
	"net/netip"
	"strconv"
	"time"

	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// KeyName is a key in JSON. Other types embed it.
type KeyName struct {
	Key       *string `json:"key,omitempty"`
	KeyBase64 []byte  `json:"key_base64,omitempty" doc:"Replaces key if the key is not valid UTF-8."`
}

func keyName(key []byte) KeyName {
	if text, _ := TextOf(key); text != nil {
		return KeyName{Key: text}
	}
	return KeyName{KeyBase64: key}
}

func (k *KeyName) bytes() []byte {
	if k.Key != nil {
		return []byte(*k.Key)
	}
	return k.KeyBase64
}

// KeyVersion is the state of a key at one revision.
type KeyVersion struct {
	_              struct{}    `doc:"A state of a key. It has no value if values were not requested or are not recorded."`
	Value          *string     `json:"value,omitempty"`
	ValueBase64    []byte      `json:"value_base64,omitempty" doc:"Replaces value if the value is not valid UTF-8."`
	Size           int         `json:"size,omitempty" doc:"The length of the value in bytes."`
	CreateRevision kv.Revision `json:"create_revision"`
	ModRevision    kv.Revision `json:"mod_revision"`
	Version        int64       `json:"version"`
	Lease          string      `json:"lease,omitempty" doc:"The hexadecimal ID of the lease."`
	Expires        kv.Time     `json:"expires_ms,omitempty" doc:"The cluster time at which the TTL of the key ends."`
}

func fromVersion(k *kv.KeyValue, value bool) *KeyVersion {
	if k == nil {
		return nil
	}
	v := &KeyVersion{Size: len(k.Value), CreateRevision: k.CreateRevision, ModRevision: k.ModRevision, Version: k.Version, Expires: k.Expires}
	if value {
		text := keyName(k.Value)
		v.Value, v.ValueBase64 = text.Key, text.KeyBase64
	}
	if k.Lease != 0 {
		v.Lease = k.Lease.String()
	}
	return v
}

func (v *KeyVersion) toKeyValue(key []byte) *kv.KeyValue {
	if v == nil {
		return nil
	}
	lease, _ := strconv.ParseUint(v.Lease, 16, 64) // 0 without a lease
	return &kv.KeyValue{
		Key: key, Value: (&KeyName{v.Value, v.ValueBase64}).bytes(), CreateRevision: v.CreateRevision, ModRevision: v.ModRevision,
		Version: v.Version, Lease: kv.LeaseID(lease), Expires: v.Expires,
	}
}

// Author is [kv.Author] in JSON.
type Author struct {
	User       string      `json:"user,omitempty" doc:"The authenticated user, or token:NAME."`
	StatedName string      `json:"stated_name,omitempty" doc:"A name that the client has stated. It is not verified."`
	Interface  string      `json:"interface,omitempty" doc:"grpc, gateway, http, console, embedded or cluster. Later versions can add values."`
	Address    string      `json:"address,omitempty" doc:"The IP address of the client; only for callers who may manage users."`
	Message    string      `json:"message,omitempty"`
	Reverts    kv.Revision `json:"reverts,omitempty" doc:"The revision that this change undoes, as the client has stated."`
	Restores   kv.Revision `json:"restores,omitempty" doc:"The revision whose state this change restores, as the client has stated."`
	Continues  kv.Revision `json:"continues,omitempty" doc:"The first revision of the same undo or import, as the client has stated."`
}

func fromAuthor(a *kv.Author) Author {
	out := Author{
		User: a.User, StatedName: a.Name, Interface: a.Interface, Message: a.Message,
		Reverts: a.Reverts, Restores: a.Restores, Continues: a.Continues,
	}
	if a.Address.IsValid() {
		out.Address = a.Address.String()
	}
	return out
}

func (a *Author) toAuthor() kv.Author {
	address, _ := netip.ParseAddr(a.Address) // the zero value without an address
	return kv.Author{
		User: a.User, Name: a.StatedName, Interface: a.Interface, Address: address, Message: a.Message,
		Reverts: a.Reverts, Restores: a.Restores, Continues: a.Continues,
	}
}

// KeyChange is the change of one key.
type KeyChange struct {
	KeyName
	Change    string      `json:"change" schema:"enum: [create, update, delete]"`
	Old       *KeyVersion `json:"old,omitempty"`
	New       *KeyVersion `json:"new,omitempty"`
	Omitted   string      `json:"omitted,omitempty" doc:"The reason why the history has no values." schema:"enum: [excluded, purged, too_large]"`
	Class     kv.KeyClass `json:"class,omitempty" doc:"lock, queue, service or internal; missing for the keys of users."`
	TTLMillis int64       `json:"ttl_ms,omitempty" doc:"In a record: the TTL with which the key was written."`
	Expired   bool        `json:"expired,omitempty" doc:"In a record: the key was deleted because its TTL or lease had run out."`
}

// ChangeName returns create, update or delete.
func ChangeName(before, after *kv.KeyValue) string {
	switch {
	case before == nil:
		return "create"
	case after == nil:
		return "delete"
	}
	return "update"
}

func fromKeyChange(c *kv.KeyChange, values bool) KeyChange {
	values = values && c.Omitted == 0
	out := KeyChange{
		KeyName: keyName(c.Key), Change: ChangeName(c.Prev, c.New), Old: fromVersion(c.Prev, values), New: fromVersion(c.New, values),
		Omitted: c.Omitted.String(), Class: keyclass.OfChange(c.Prev, c.New), TTLMillis: c.TTL.Milliseconds(), Expired: c.Expired,
	}
	if c.Prev != nil {
		out.Old.Size = c.PrevSize
	}
	if c.New != nil {
		out.New.Size = c.NewSize
	}
	return out
}

func (c *KeyChange) toKeyChange() kv.KeyChange {
	key := c.bytes()
	out := kv.KeyChange{Key: key, Prev: c.Old.toKeyValue(key), New: c.New.toKeyValue(key), Omitted: toOmission(c.Omitted)}
	out.TTL, out.Expired = duration(c.TTLMillis), c.Expired
	if c.Old != nil {
		out.PrevSize = c.Old.Size
	}
	if c.New != nil {
		out.NewSize = c.New.Size
	}
	return out
}

// toOmission parses the reason why a history record has no value.
func toOmission(name string) kv.Omission {
	if name == "" {
		return 0
	}
	// A newer server may send a name that is unknown here. Return ValueInGap for it, because 0
	// would make the omitted value look like an empty value.
	return cmp.Or(named(name, kv.ValueExcluded, kv.ValuePurged, kv.ValueTooLarge), kv.ValueInGap)
}

// AdminChange is [kv.AdminChange] in JSON.
type AdminChange struct {
	Index   kv.Index `json:"index" doc:"The position in the Raft log."`
	Action  string   `json:"action" doc:"An object and a verb, as in user add."`
	Target  string   `json:"target,omitempty"`
	Details string   `json:"details,omitempty"`
}

// HistoryRecord is [kv.HistoryRecord] in JSON.
type HistoryRecord struct {
	Revision kv.Revision  `json:"revision"`
	Time     time.Time    `json:"time"`
	Series   string       `json:"series" schema:"enum: [main, busy, admin]"`
	Author   Author       `json:"author"`
	Changes  []KeyChange  `json:"changes,omitempty"`
	Total    int          `json:"total" doc:"The number of changed keys, including those that are not selected or not readable."`
	Partial  bool         `json:"partial,omitempty" doc:"The next page starts with further changes of this revision."`
	Admin    *AdminChange `json:"admin,omitempty"`
}

// FromRecord returns the JSON form of a history record. The argument values is false if the query
// asked to omit the values of keys.
func FromRecord(r *kv.HistoryRecord, values bool) HistoryRecord {
	return HistoryRecord{
		Revision: r.Revision, Time: r.Time, Series: r.Series.String(), Author: fromAuthor(&r.Author), Total: r.Total, Partial: r.Partial,
		Changes: convertAll(r.Changes, func(c *kv.KeyChange) KeyChange { return fromKeyChange(c, values) }), Admin: (*AdminChange)(r.Admin),
	}
}

func (r *HistoryRecord) toRecord() kv.HistoryRecord {
	return kv.HistoryRecord{
		Revision: r.Revision, Time: r.Time, Series: named(r.Series, allSeries...), Author: r.Author.toAuthor(), Total: r.Total,
		Partial: r.Partial, Changes: convertAll(r.Changes, (*KeyChange).toKeyChange), Admin: (*kv.AdminChange)(r.Admin),
	}
}

// HistoryGap is [kv.HistoryGap] in JSON.
type HistoryGap struct {
	_          struct{}    `doc:"Revisions for which the member lacks records."`
	From       kv.Revision `json:"from"`
	To         kv.Revision `json:"to"`
	Since      time.Time   `json:"since,omitzero"`
	Until      time.Time   `json:"until,omitzero"`
	Series     string      `json:"series,omitempty" doc:"The only series that is affected; default: all."`
	Reason     string      `json:"reason" schema:"enum: [disabled, expired, missing, lost]"`
	Text       string      `json:"text" doc:"A description for people."`
	Holder     string      `json:"holder,omitempty" doc:"Another member that has records of this gap."`
	HolderAddr string      `json:"holder_addr,omitempty" doc:"The client address of that member."`
}

// FromGaps converts gaps.
func FromGaps(all []kv.HistoryGap) []HistoryGap {
	return convertAll(all, func(g *kv.HistoryGap) HistoryGap {
		return HistoryGap{
			From: g.From, To: g.To, Since: g.Since, Until: g.Until, Series: SeriesNames(g.Series), Reason: g.Reason.String(), Text: g.String(),
			Holder: g.Holder, HolderAddr: g.HolderAddr,
		}
	})
}

func (g *HistoryGap) toGap() kv.HistoryGap {
	return kv.HistoryGap{
		From: g.From, To: g.To, Since: g.Since, Until: g.Until, Series: named(g.Series, allSeries...),
		Reason: cmp.Or(named(g.Reason, kv.GapDisabled, kv.GapExpired, kv.GapLost), kv.GapMissing), Holder: g.Holder, HolderAddr: g.HolderAddr,
	}
}

// HistoryPage is [kv.HistoryPage] in JSON.
type HistoryPage struct {
	Records    []HistoryRecord `json:"records"`
	Gaps       []HistoryGap    `json:"gaps"`
	Continue   string          `json:"continue,omitempty" doc:"Missing on the last page."`
	Revision   kv.Revision     `json:"revision" doc:"The latest revision."`
	Hidden     int             `json:"hidden,omitempty" doc:"The number of changes of keys that hide-routine has omitted on this page."`
	Restricted bool            `json:"restricted,omitempty" doc:"The caller may not read all keys, so the list can omit changes."`
}

// FromHistoryPage returns the JSON form of a page of history records. The argument values is false
// if the query asked to omit the values of keys.
func FromHistoryPage(p *kv.HistoryPage, values bool) HistoryPage {
	records := convertAll(p.Records, func(r *kv.HistoryRecord) HistoryRecord { return FromRecord(r, values) })
	return HistoryPage{records, FromGaps(p.Gaps), p.Continue, p.Revision, p.Hidden, p.Restricted}
}

// ToHistoryPage is the inverse of [FromHistoryPage].
func ToHistoryPage(p *HistoryPage) kv.HistoryPage {
	return kv.HistoryPage{
		Header: kv.Header{Revision: p.Revision}, Continue: p.Continue, Hidden: p.Hidden, Restricted: p.Restricted,
		Records: convertAll(p.Records, (*HistoryRecord).toRecord), Gaps: convertAll(p.Gaps, (*HistoryGap).toGap),
	}
}

// PastKey is a key at an earlier revision.
type PastKey struct {
	KeyName
	KeyVersion
}

// OmittedKey names a key that is missing from the result of a history query, or that an undo skips,
// and gives the reason.
type OmittedKey struct {
	KeyName
	Reason string `json:"reason" doc:"excluded, purged, too_large or gap. For an undo also changed, unverified, unchecked, lease_ended, ttl_ended, temporary or coordination."`
}

func fromUnknown(k *kv.UnknownKey) OmittedKey { return OmittedKey{keyName(k.Key), k.Reason.String()} }

// PastKeys is [kv.PastRangeResult] in JSON.
type PastKeys struct {
	Keys     []PastKey    `json:"keys"`
	Unknown  []OmittedKey `json:"unknown" doc:"The keys whose state is unknown."`
	Gaps     []HistoryGap `json:"gaps" doc:"Keys that were deleted in these gaps can be missing."`
	Next     string       `json:"next,omitempty" doc:"Missing on the last page. Request further pages with the parameter rev."`
	Rev      kv.Revision  `json:"rev" doc:"The revision of the keys."`
	Revision kv.Revision  `json:"revision" doc:"The latest revision."`
	Time     kv.Time      `json:"time_ms" doc:"The cluster time."`
}

// FromPastKeys converts the result of a request.
func FromPastKeys(r *kv.PastRange, res *kv.PastRangeResult) PastKeys {
	return PastKeys{
		Keys:    convertAll(res.KVs, func(k *kv.KeyValue) PastKey { return PastKey{keyName(k.Key), *fromVersion(k, !r.KeysOnly)} }),
		Unknown: convertAll(res.Unknown, fromUnknown), Gaps: FromGaps(res.Gaps), Next: fromNext(res.Next),
		Rev: cmp.Or(r.Revision, res.Revision), Revision: res.Revision, Time: res.Time,
	}
}

// ToPastKeys is the inverse of [FromPastKeys].
func ToPastKeys(p *PastKeys) (kv.PastRangeResult, error) {
	next, err := ToNext(p.Next)
	return kv.PastRangeResult{
		Header: kv.Header{Revision: p.Revision, Time: p.Time}, Gaps: convertAll(p.Gaps, (*HistoryGap).toGap), Next: next,
		KVs:     convertAll(p.Keys, func(k *PastKey) kv.KeyValue { return *k.toKeyValue(k.bytes()) }),
		Unknown: convertAll(p.Unknown, func(k *OmittedKey) kv.UnknownKey { return kv.UnknownKey{Key: k.bytes(), Reason: toOmission(k.Reason)} }),
	}, err
}

func fromNext(key []byte) string { return base64.RawURLEncoding.EncodeToString(key) }

// ToNext decodes the JSON field "next" of a paginated response, which contains the key at which the
// next page starts. It returns nil if text is empty.
func ToNext(text string) ([]byte, error) {
	key, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		return nil, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "invalid start of a page"), "use the field next of the previous page")
	}
	if len(key) == 0 {
		return nil, nil
	}
	return key, nil
}
