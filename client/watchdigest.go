package client

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/keys/digest"
	"github.com/concord-kv/concord/kv"
)

// readDigest is the [digest.Source] for the keys that the watch selects.
func (f *watch) readDigest(ctx context.Context, r digest.Request) (digest.Page, error) {
	if serverKind(f.client.server.Load()) == etcdServer {
		return digest.Page{}, kv.ErrUnsupported
	}
	// With CountOnly, etcd, which ignores the field digest, sends no keys either.
	keys := kv.Range{Key: f.req.Key, End: f.req.End, Revision: r.Revision, Level: r.Level, CountOnly: true}
	if r.After != nil {
		keys.Key = slices.Concat(r.After, []byte{0})
	}
	fields := &extension.ReadRequest{Wanted: true, Level: new(uint64(r.Level)), Digest: uint64(f.filter.digestScope())}
	if f.filter != nil {
		fields.Where = f.filter.where
	}
	req := fromRange(&keys)
	extension.Set(req, fields)
	resp, err := call(ctx, f.client, readOnly, unary(pb.NewKVClient, pb.KVClient.Range, req))
	if err != nil {
		return digest.Page{}, err
	}
	x, _ := extension.Get[extension.RangeResponse](resp) // malformed fields prove nothing, like missing ones
	if len(x.GetDigest()) != len(digest.Sum{}) {
		return digest.Page{}, kv.ErrUnsupported
	}
	return digest.Page{Sum: digest.Sum(x.Digest), Keys: resp.Count, More: resp.More}, nil
}

// digestScope returns the fields of a key that the receiver of the filtered events knows.
func (f *eventFilter) digestScope() digest.Scope {
	if f != nil && f.selection.Changed {
		return digest.OnlyValues
	}
	return digest.WholeKeys
}
