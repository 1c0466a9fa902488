package keyclass

import (
	"bytes"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// IsSetting reports whether k is a part of the configuration below prefix. The keys of locks and queues are not, and neither are folders of
// Consul. Keys below [kv.ReservedPrefix] count only if prefix itself selects these reserved keys. Schemas and all readers of a
// configuration use this rule. The libraries in sdk/ have their own copies of the rule, and all are tested with
// test/testdata/settings.json.
func IsSetting(prefix string, k *kv.KeyValue) bool {
	isFolder := len(k.Value) == 0 && bytes.HasSuffix(k.Key, []byte("/"))
	return !isFolder && (Of(k) == "" || strings.HasPrefix(prefix, kv.ReservedPrefix))
}

// PutsSetting reports whether a put writes a configuration key, as [IsSetting] defines it. Keys below [kv.ReservedPrefix] never count.
func PutsSetting(put *kv.Op) bool {
	k := kv.KeyValue{Key: put.Key, Value: put.Value, Lease: put.Lease}
	if put.TTL != 0 {
		k.Expires = 1 // the time does not matter
	}
	return IsSetting("", &k)
}
