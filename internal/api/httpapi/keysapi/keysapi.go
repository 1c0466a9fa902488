// Package keysapi implements the routes of Concord's HTTP API that read, write and watch keys:
// /v1/keys, /v1/txn, /v1/revision and /v1/watch. In requests for a single key, the body is the
// value of the key, unless the client requests JSON. In JSON, keys and values are text. Keys and
// values that are not valid UTF-8 are in a field with the suffix _base64.
package keysapi

import (
	"context"
	"net/http"
	"strconv"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/filter"
	"github.com/concord-kv/concord/kv"
)

// Config contains the member that the routes use.
type Config struct {
	// Store is the key-value store without permission checks and per-user limits. The routes use it
	// to check whether a write has created a key, and to read the cluster's clock.
	Store        kv.KV
	Capabilities kv.Capabilities
	// Limits contains the limits for requests; zero fields mean the defaults.
	Limits kv.Limits
}

type api struct {
	Config
	filters filter.Set
	clock   clock
}

// A request can name a key in two ways: /v1/keys/KEY or /v1/keys?key=KEY. The second form exists
// because clients and proxies rewrite some URL paths.
const (
	singlePath = "/v1/keys/{key...}"
	allPath    = "/v1/keys"
)

// Routes returns the routes for keys.
func Routes(cfg Config) []httpapi.Route {
	cfg.Limits = cfg.Limits.WithDefaults()
	a := &api{Config: cfg}
	body := cfg.Limits.RequestBytes
	var all []httpapi.Route
	for _, r := range []httpapi.Route{
		{Method: http.MethodGet, Serve: a.withHistory(a.get), Params: []string{"rev", "at", "consistency"}},
		{Method: http.MethodPut, Serve: a.put, Params: []string{"ttl", "expires", "lease"}, Body: body, BodyFollowsSetting: true},
		{
			Method: http.MethodPatch, Serve: a.patch, Params: []string{"ttl", "lease"},
			Body: min(body, maxPatch), BodyFollowsSetting: body < maxPatch,
		},
		{Method: http.MethodDelete, Serve: a.delete},
	} {
		r.Path, r.Conditional = singlePath, true
		if r.Method != http.MethodGet {
			r.RequestID, r.Fence, r.Params = true, true, append(r.Params, wire.RequestIDParam)
		}
		all = append(all, r)
		r.Path, r.Params = allPath, append([]string{"key"}, r.Params...)
		switch r.Method {
		case http.MethodGet:
			r.Serve = a.withHistory(a.getOrList)
			r.Params = append(r.Params, "prefix", "limit", "delimiter", "keys-only", "sizes", "hide-internal", "where", "start-after")
		case http.MethodDelete:
			r.Serve, r.Params = a.deleteOrClear, append(r.Params, "prefix", "listed-at")
		}
		all = append(all, r)
	}
	txn := httpapi.BindWriter(&wire.Txn, a.txn)
	txn.Body, txn.BodyFollowsSetting = 2*body, true // base64 and JSON need more space
	return append(all, txn, httpapi.BindRequest(&wire.GetRevision, a.revision), httpapi.Route{
		Method: http.MethodGet, Path: "/v1/watch", Serve: a.watch, Events: true,
		Params: []string{"prefix", "key", "where", "changed", "initial", "after", "digest", "prev", "keys-only", "interval", "heartbeat"},
	})
}

// keyOf returns the key that a request addresses. The key is either the end of the URL path, or the
// query parameter "key".
func keyOf(r *httpapi.Request) ([]byte, error) {
	if r.Name != "" {
		return []byte(r.Name), nil
	}
	if key := r.Params.Text("key"); key != "" {
		return []byte(key), r.Params.Err()
	}
	return nil, kv.ErrEmptyKey
}

func (a *api) readParams(ctx context.Context, p *httpapi.Params) (rev kv.Revision, level kv.ReadLevel, err error) {
	rev = kv.Revision(p.Number("rev"))
	if p.Has("consistency") {
		if level, err = kv.ParseReadLevel(p.Text("consistency")); err != nil {
			return 0, 0, err
		}
	}
	if p.Has("at") {
		if p.Has("rev") {
			return 0, 0, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "the parameters \"rev\" and \"at\" cannot be combined"), "set one of them")
		}
		if rev, err = a.revisionAt(ctx, p); err != nil {
			return 0, 0, err
		}
	}
	return rev, level, p.Err()
}

// appendKey appends k to out as a JSON object. Pass the store's current time to include the key's
// remaining TTL, or 0 to omit it.
func appendKey(out []byte, k *kv.KeyValue, now kv.Time, value bool) []byte {
	return append(appendFields(append(out, '{'), k, now, value), '}')
}

// appendFields appends the JSON fields of a key.
func appendFields(out []byte, k *kv.KeyValue, now kv.Time, value bool) []byte {
	out = httpapi.AppendText(out, "key", k.Key)
	if value {
		out = httpapi.AppendText(append(out, ','), "value", k.Value)
	}
	if k.CreateRevision != 0 {
		out = appendNumber(out, "create_revision", int64(k.CreateRevision))
	}
	out = appendNumber(out, "mod_revision", int64(k.ModRevision))
	if k.Version != 0 {
		out = appendNumber(out, "version", k.Version)
	}
	if k.Lease != 0 {
		out = append(append(append(out, `,"lease":"`...), k.Lease.String()...), '"')
	}
	if k.Expires != 0 && now != 0 {
		out = appendNumber(out, "ttl_ms", max(1, int64(k.Expires-now)))
	}
	return out
}

func appendNumber(out []byte, name string, n int64) []byte {
	return strconv.AppendInt(append(append(append(out, `,"`...), name...), `":`...), n, 10)
}

func appendRevision(out []byte, rev kv.Revision) []byte {
	return append(appendNumber(out, "revision", int64(rev)), '}', '\n')
}
