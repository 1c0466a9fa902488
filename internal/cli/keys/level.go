package keys

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

// httpLevel is the response of GET /v1/keys with the parameter delimiter. An item is a key or a prefix.
type httpLevel struct {
	Keys []struct {
		Key, Prefix  string
		KeyBase64    []byte `json:"key_base64"`
		PrefixBase64 []byte `json:"prefix_base64"`
		Count        int64
	}
	More     bool
	Revision kv.Revision
}

// readLevel lists the children of a prefix with one HTTP request. If the server rejects this
// request, readLevel uses [kv.Children], which needs one request per child prefix.
func readLevel(ctx context.Context, c *client.Client, r kv.ChildrenRequest) (kv.ChildrenResult, error) {
	query := url.Values{
		"prefix": {string(r.Prefix)}, "delimiter": {"/"}, "keys-only": {"true"}, "consistency": {r.Level.String()},
		"limit": {strconv.Itoa(r.Limit)}, "rev": {strconv.FormatInt(int64(r.Revision), 10)},
	}
	var level httpLevel
	err := c.CallHTTP(ctx, http.MethodGet, "/v1/keys?"+query.Encode(), nil, &level)
	if err != nil && kv.CodeOf(err) != kv.Unavailable { // for other errors, the message of gRPC has a hint for commands
		return kv.Children(ctx, c, r)
	}
	res := kv.ChildrenResult{Header: kv.Header{Revision: cmp.Or(r.Revision, level.Revision)}, More: level.More}
	for _, item := range level.Keys {
		name := cmp.Or(item.Key, item.Prefix, string(item.KeyBase64), string(item.PrefixBase64))
		res.Children = append(res.Children, kv.Child{Key: []byte(name), Group: item.Count > 0, Count: max(1, item.Count)})
	}
	return res, err
}
