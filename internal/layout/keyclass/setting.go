package keyclass

import (
	"bytes"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// IsSetting reports whether k, a key below prefix, holds configuration. These keys do not:
//   - lock keys and queue keys
//   - Consul folders, which end in "/" and have no value
//   - reserved keys, unless prefix starts with [kv.ReservedPrefix]
//
// Schemas and all configuration readers use this rule. The libraries in sdk/ reimplement it, and
// share the test cases in test/testdata/settings.json.
func IsSetting(prefix string, k *kv.KeyValue) bool {
	isFolder := len(k.Value) == 0 && bytes.HasSuffix(k.Key, []byte("/"))
	return !isFolder && (Of(k) == "" || strings.HasPrefix(prefix, kv.ReservedPrefix))
}

// PutsSetting reports whether a put writes a configuration key, as [IsSetting] defines it. Keys
// below [kv.ReservedPrefix] never count.
func PutsSetting(put *kv.Op) bool {
	k := kv.KeyValue{Key: put.Key, Value: put.Value, Lease: put.Lease}
	if put.TTL != 0 {
		k.Expires = 1 // the time does not matter
	}
	return IsSetting("", &k)
}
