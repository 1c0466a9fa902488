package keyclass

import (
	"bytes"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// IsSetting reports whether k is a part of the configuration below prefix. The keys of locks and queues are not, and neither
// are folders of Consul. Reserved keys count only if the prefix selects them. Schemas and all readers of a configuration use
// this rule. The libraries in sdk/ have their own copies of the rule, and all are tested with test/testdata/settings.json.
func IsSetting(prefix string, k *kv.KeyValue) bool {
	isFolder := len(k.Value) == 0 && bytes.HasSuffix(k.Key, []byte("/"))
	return !isFolder && (Of(k) == "" || strings.HasPrefix(prefix, kv.ReservedPrefix))
}

// PutsSetting is [IsSetting] for the key that a put writes outside the reserved keys.
func PutsSetting(put *kv.Op) bool {
	k := kv.KeyValue{Key: put.Key, Value: put.Value, Lease: put.Lease}
	if put.TTL != 0 {
		k.Expires = 1 // the time does not matter
	}
	return IsSetting("", &k)
}
