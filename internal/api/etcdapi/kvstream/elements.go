package kvstream

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/concord-kv/concord/internal/api/extension"
)

// Field numbers of etcdserverpb.TxnRequest and RequestOp.
const (
	fieldCompare, fieldSuccess, fieldFailure protowire.Number = 1, 2, 3
	fieldNested                              protowire.Number = 4
)

// CountElements counts the comparisons and operations of an encoded transaction. It stops counting
// above the given maximum, or at malformed data, which the decoder reports later.
func CountElements(txn []byte, most int) int { return countElements(txn, most, 0) }

func countElements(txn []byte, most, depth int) (n int) {
	if depth > extension.MaxDepth {
		return 0 // the decoder rejects the message
	}
	for len(txn) > 0 && n <= most {
		var num protowire.Number
		var op []byte
		num, op, txn = consumeField(txn)
		if op == nil || num < fieldCompare || num > fieldFailure {
			continue
		}
		n++
		for num != fieldCompare && len(op) > 0 && n <= most {
			var kind protowire.Number
			var inner []byte
			kind, inner, op = consumeField(op)
			if kind == fieldNested {
				n += countElements(inner, most-n, depth+1)
			}
		}
	}
	return n
}

// consumeField reads the first protobuf field of b. value is nil if the field is not
// length-delimited. rest is nil if b has no valid field.
func consumeField(b []byte) (num protowire.Number, value, rest []byte) {
	var f extension.Field
	rest = f.Consume(b)
	return protowire.Number(f.Tag.Number()), f.Bytes, rest
}
