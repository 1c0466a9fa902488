package client

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/concord-kv/concord/kv"
)

// childList is the response of GET /v1/keys with the parameter delimiter. An item is a key or a
// prefix.
type childList struct {
	Keys []struct {
		Key, Prefix  string
		KeyBase64    []byte `json:"key_base64"`
		PrefixBase64 []byte `json:"prefix_base64"`
		Count        int64
	}
	More     bool
	Revision kv.Revision
}

// Children lists the direct children of a key prefix, like [kv.Children]. With a Concord server, it
// needs only one request. The result may lack [kv.Child.KV] and the timestamp in its header.
func (c *Client) Children(ctx context.Context, r kv.ChildrenRequest) (kv.ChildrenResult, error) {
	query := url.Values{
		"prefix": {string(r.Prefix)}, "delimiter": {cmp.Or(r.Delimiter, "/")}, "start-after": {string(r.After)}, "keys-only": {"true"},
		"consistency": {r.Level.String()}, "limit": {strconv.Itoa(r.Limit)}, "rev": {strconv.FormatInt(int64(r.Revision), 10)},
	}
	var list childList
	err := c.CallHTTP(ctx, http.MethodGet, "/v1/keys?"+query.Encode(), nil, &list)
	if kv.CodeOf(err) == kv.Unavailable {
		return kv.ChildrenResult{}, err
	}
	if err != nil {
		// Fall back to gRPC. The HTTP request can have failed because the server is etcd, or
		// because a proxy has rejected it. If the cause is different, the gRPC call fails too, and
		// its error has more details.
		return kv.Children(ctx, c, r)
	}
	res := kv.ChildrenResult{Header: kv.Header{Revision: cmp.Or(r.Revision, list.Revision)}, More: list.More}
	for _, item := range list.Keys {
		name := cmp.Or(item.Key, item.Prefix, string(item.KeyBase64), string(item.PrefixBase64))
		res.Children = append(res.Children, kv.Child{Key: []byte(name), Group: item.Count > 0, Count: max(1, item.Count)})
	}
	return res, nil
}
