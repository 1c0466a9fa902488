package keysapi

import (
	"bytes"
	"context"
	"math"
	"net/http"
	"net/url"
	"strconv"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/keys/filter"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/kv"
)

// list is a request for the keys with a prefix.
type list struct {
	pager.Pager
	ctx       context.Context
	store     httpapi.Store
	prefix    []byte
	after     []byte // the list starts after this key or common prefix; empty means at the start
	delimiter []byte
	limit     int64 // 0 means no limit
	where     string
	keysOnly  bool // the response contains no values
	sizes     bool
	hide      bool // omit the keys of locks, queues and services
	budget    sizeBudget
}

func (a *api) getOrList(w http.ResponseWriter, r *httpapi.Request) error {
	p := &r.Params
	if p.Has("key") {
		for _, name := range []string{"prefix", "limit", "delimiter", "keys-only", "sizes", "hide-internal", "where", "start-after"} {
			if p.Has(name) {
				err := kv.Errorf(kv.InvalidArgument, "the parameters \"key\" and %q cannot be combined", name)
				return kv.WithNextStep(err, "use prefix to list keys")
			}
		}
		return a.get(w, r)
	}
	if err := r.RejectConditions(); err != nil {
		return err
	}
	l := list{
		Pager: pager.Pager{Store: r.Store, OneMember: true, Rest: kv.Range{KeysOnly: p.Flag("keys-only"), NoCount: true}},
		ctx:   r.Context(), store: r.Store, prefix: []byte(p.TextOrEmpty("prefix")), after: []byte(p.TextOrEmpty("start-after")),
		delimiter: []byte(p.Text("delimiter")), limit: p.Number("limit"), where: p.Text("where"),
		keysOnly: p.Flag("keys-only"), sizes: p.Flag("sizes"), hide: p.Flag("hide-internal"),
	}
	if l.sizes {
		l.budget = sizeBudget{keys: maxSizedKeys, bytes: maxSizedBytes}
	}
	var err error
	if l.Rest.Revision, l.Rest.Level, err = a.readParams(r.Context(), p); err != nil {
		return err
	}
	l.setRange()
	out := &listWriter{w: w, request: r, list: &l}
	switch {
	case l.where != "" && len(l.delimiter) > 0:
		err := kv.Errorf(kv.InvalidArgument, "the parameters \"where\" and \"delimiter\" cannot be combined")
		return kv.WithNextStep(err, "set one of them")
	case l.hide && len(l.delimiter) > 0:
		err := kv.Errorf(kv.InvalidArgument, "the parameters \"hide-internal\" and \"delimiter\" cannot be combined")
		return kv.WithNextStep(err, "set one of them")
	case l.where != "":
		f, err := a.filters.CompileFor(l.ctx, l.store, r.RemoteAddr, l.where, l.Rest)
		if err != nil {
			return err
		}
		return out.filtered(f)
	case len(l.delimiter) > 0:
		return out.finish(l.levels(out))
	}
	return out.finish(l.keys(out))
}

func (l *list) hides(k *kv.KeyValue) bool { return l.hide && keyclass.Of(k) != "" }

// setRange sets the range of the first read.
func (l *list) setRange() {
	l.Rest.Key, l.Rest.End = firstOf(l.prefix), kv.Prefix(l.prefix)
	if bytes.Compare(l.after, l.prefix) >= 0 && len(l.after) > 0 {
		l.Rest.Key = append(bytes.Clone(l.after), 0)
	}
}

// keys writes the keys of the range.
func (l *list) keys(out *listWriter) error {
	for {
		most := int64(0)
		if l.limit > 0 {
			// Read at least one key beyond the limit, to find out whether more keys follow.
			most = min(max(l.limit-out.items, out.hidden), math.MaxInt64-1) + 1
		}
		res, err := l.next(most)
		if err != nil {
			return err
		}
		for i := range res.KVs {
			if !out.key(&res.KVs[i]) {
				return nil
			}
		}
		if !res.More || out.failed {
			return nil
		}
	}
}

// levels lists keys like a directory listing. For example, with the prefix "a/" and the delimiter
// "/", the keys "a/b/1" and "a/b/2" become one item: "a/b/" with the count 2.
func (l *list) levels(out *listWriter) error {
	end := l.Rest.End
	for {
		res, err := l.next(1)
		if err != nil || len(res.KVs) == 0 || out.failed {
			return err
		}
		k := &res.KVs[0]
		at := bytes.Index(k.Key[len(l.prefix):], l.delimiter)
		if at < 0 {
			if !out.key(k) {
				return nil
			}
			continue
		}
		level := bytes.Clone(k.Key[:len(l.prefix)+at+len(l.delimiter)])
		last := kv.Prefix(level)
		if bytes.Compare(level, l.after) > 0 { // otherwise an earlier page contains the level
			if out.isFull() {
				return nil
			}
			count, err := l.store.Range(l.ctx, kv.Range{Key: level, End: last, Revision: l.Rest.Revision, Level: kv.Eventual, CountOnly: true})
			if err != nil {
				return err
			}
			size, err := l.levelBytes(level, count.Count)
			if err != nil {
				return err
			}
			out.level(level, count.Count, size)
		}
		if kv.FromKey(last) || !kv.FromKey(end) && bytes.Compare(last, end) >= 0 {
			return nil
		}
		l.Rest.Key = last
	}
}

// listWriter streams a list of keys as JSON. The HTTP status is sent with the first part of the
// body, so a client can detect a later error only by the incomplete JSON.
type listWriter struct {
	w       http.ResponseWriter
	request *httpapi.Request
	list    *list

	buf   []byte
	items int64
	last  []byte // last key or level
	more  bool   // there are more items than the limit
	// hint is a text for the client. It is set if the filter uses a JSON field that none of the
	// values has.
	hint    string
	skipped int64 // the number of values that the filter cannot evaluate
	hidden  int64 // the number of omitted internal keys
	sent    bool  // a part of the response was sent
	failed  bool  // the client has closed the connection
}

// isFull reports whether the response has reached its maximum number of items, and stores the
// result in o.more. Call it before adding an item.
func (o *listWriter) isFull() bool {
	o.more = o.list.limit > 0 && o.items >= o.list.limit
	return o.more
}

// begin starts the next item.
func (o *listWriter) begin() {
	o.items++
	if o.items == 1 {
		o.buf = append(o.buf, `{"keys":[`...)
	} else {
		o.buf = append(o.buf, ',')
	}
	o.buf = append(o.buf, '\n')
}

// key adds a key to the response. It returns false if the response already has its maximum number
// of items, or if the client has disconnected.
func (o *listWriter) key(k *kv.KeyValue) bool {
	if o.list.hides(k) {
		o.hidden++
		return true
	}
	if o.isFull() {
		return false
	}
	o.begin()
	l := o.list
	o.buf = sendFields(o.send, append(o.buf, '{'), k, l.Header.Time, !l.keysOnly)
	if l.sizes && !l.Rest.KeysOnly {
		o.buf = appendNumber(o.buf, "value_bytes", int64(len(k.Value)))
	}
	o.buf = append(o.buf, '}')
	o.last = k.Key
	return !o.failed
}

// level adds one entry to the response for a group of count keys with a common prefix, like a
// subdirectory in a directory listing. size is the total size of their values, or negative if it is
// unknown.
func (o *listWriter) level(prefix []byte, count, size int64) {
	o.begin()
	o.buf = appendNumber(httpapi.AppendText(append(o.buf, '{'), "prefix", prefix), "count", count)
	if size >= 0 {
		o.buf = appendNumber(o.buf, "value_bytes", size)
	}
	o.buf = append(o.buf, '}')
	o.last = prefix
	o.buf = httpapi.Parts(o.send).Flush(o.buf)
}

// send sends a part of the list.
func (o *listWriter) send(part []byte) {
	if !o.sent {
		o.sent = true
		o.w.Header()["Content-Type"] = jsonType
		o.w.Header()["Cache-Control"] = []string{"no-store"}
	}
	defer o.request.PauseTimeout()()
	_, err := o.w.Write(part)
	o.failed = err != nil
}

func (o *listWriter) finish(err error) error {
	if err != nil && o.sent {
		panic(http.ErrAbortHandler) // closes the connection, so that the client detects the error
	}
	if err != nil {
		return err
	}
	if o.items == 0 {
		o.buf = append(o.buf, `{"keys":[`...)
	}
	o.buf = append(o.buf, ']')
	if o.more {
		o.buf = append(o.buf, `,"more":true,"next_page":`...)
		o.buf = httpapi.AppendString(o.buf, []byte(o.list.nextPage(o.last)))
	}
	if o.skipped > 0 {
		o.buf = appendNumber(o.buf, "skipped", o.skipped)
	}
	if o.hidden > 0 {
		o.buf = appendNumber(o.buf, "hidden", o.hidden)
	}
	if o.hint != "" {
		o.buf = httpapi.AppendString(append(o.buf, `,"hint":`...), []byte(o.hint))
	}
	o.buf = appendRevision(o.buf, o.list.Header.Revision)
	if !o.sent {
		httpapi.WriteJSONText(o.w, http.StatusOK, o.buf)
		return nil
	}
	_, _ = o.w.Write(o.buf) // the client may have closed the connection
	return nil
}

// nextPage returns the URL query for the page that starts after the key last, at the same revision.
func (l *list) nextPage(last []byte) string {
	q := url.Values{}
	set := func(name, value string) {
		if value != "" {
			q.Set(name, value)
		}
	}
	set("prefix", string(l.prefix))
	set("delimiter", string(l.delimiter))
	set("where", l.where)
	set("start-after", string(last))
	set("limit", strconv.FormatInt(l.limit, 10))
	set("rev", strconv.FormatInt(int64(l.Rest.Revision), 10))
	if l.keysOnly {
		q.Set("keys-only", "true")
	}
	if l.sizes {
		q.Set("sizes", "true")
	}
	if l.hide {
		q.Set("hide-internal", "true")
	}
	return "?" + q.Encode()
}

// find returns the first keys that match the filter, up to the request's limit.
func (l *list) find(f *filter.Filter) (filter.Result, error) {
	read := l.Rest
	for read.Limit, read.Reserve = l.limit, l.store.Reserve; ; read.Limit *= 8 {
		res, err := filter.Find(l.ctx, l.store, read, f)
		// Count how many keys are still missing to reach the limit. Keys that are hidden from the
		// response do not count.
		missing := l.limit
		for i := range res.KVs {
			if !l.hides(&res.KVs[i]) {
				missing--
			}
		}
		if err != nil || !res.More || missing <= 0 {
			return res, err
		}
	}
}

// filtered writes the keys that match f.
func (o *listWriter) filtered(f *filter.Filter) error {
	l := o.list
	res, err := l.find(f)
	if err != nil {
		return err
	}
	l.Header = res.Header
	if l.Rest.Revision == 0 {
		l.Rest.Revision = res.Revision
	}
	for i := range res.KVs {
		if !o.key(&res.KVs[i]) {
			break
		}
	}
	o.more = o.more || res.More
	o.hint, o.skipped = res.Hint, res.Skipped
	return o.finish(nil)
}
