package keysapi

import (
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/kv"
)

// sendFields appends the JSON fields of k to out, like appendFields. Whenever out is full, it sends
// the content to the client, even in the middle of a large value.
func sendFields(send httpapi.Parts, out []byte, k *kv.KeyValue, now kv.Time, value bool) []byte {
	if value && len(k.Value) > httpapi.PartBytes {
		out, value = append(send.AppendText(out, "value", k.Value), ','), false
	}
	return send.Flush(appendFields(out, k, now, value))
}

func sendKey(send httpapi.Parts, out []byte, k *kv.KeyValue, now kv.Time, value bool) []byte {
	if len(k.Value) <= httpapi.PartBytes {
		return send.Flush(appendKey(out, k, now, value))
	}
	return append(sendFields(send, append(out, '{'), k, now, value), '}')
}
