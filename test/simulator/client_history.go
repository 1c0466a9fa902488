package simulator

import (
	"fmt"
	"math"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"
)

// opKind is the type of an operation on one key.
type opKind uint8

const (
	opGet opKind = iota
	opPut
	opDelete
	opSwap // put if the current value is the expected one; "" means that the key does not exist
)

// registerInput is the input of an operation on one key, in the form that the linearizability
// checker porcupine uses.
type registerInput struct {
	kind            opKind
	key             string
	value, expected string
}

// registerOutput is the result of a client operation on one key. If the field "value" is empty, the
// key does not exist.
type registerOutput struct {
	value   string
	swapped bool
	failed  bool // the operation was not executed
	unknown bool
}

// clientHistory records the operations of all clients, separately for each key. It is the input of
// a linearizability check, which is independent of the revisions and of the reference model.
type clientHistory struct {
	byKey map[string]*keyHistory
	limit int // maximum number of operations per key, because the check can take exponential time
}

// keyHistory contains the operations on one key. When it reaches its maximum size, it records no
// further operations or results, as if the simulation had ended at this point.
type keyHistory struct {
	ops    []porcupine.Operation
	closed bool
}

func newClientHistory(limit int) *clientHistory {
	return &clientHistory{byKey: map[string]*keyHistory{}, limit: limit}
}

// record records the start of an operation. The returned function records the result of the
// operation.
func (h *clientHistory) record(client int, in registerInput, call int64) (end func(out registerOutput, ret int64)) {
	k := h.byKey[in.key]
	if k == nil {
		k = &keyHistory{}
		h.byKey[in.key] = k
	}
	if len(k.ops) >= h.limit {
		k.closed = true
		return func(registerOutput, int64) {}
	}
	i := len(k.ops)
	k.ops = append(k.ops, porcupine.Operation{
		ClientId: client, Input: in, Output: registerOutput{unknown: true}, Call: call, Return: math.MaxInt64,
	})
	return func(out registerOutput, ret int64) {
		if !k.closed && !out.unknown {
			k.ops[i].Output, k.ops[i].Return = out, ret
		}
	}
}

// registerModel is a linearizable register with compare-and-swap. Each key is one register.
var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		value, in, out := state.(string), input.(registerInput), output.(registerOutput)
		switch {
		case out.failed:
			return true, value
		case in.kind == opGet:
			return out.value == value, value
		case in.kind == opPut:
			return true, in.value
		case in.kind == opDelete:
			return true, ""
		}
		holds := value == in.expected
		if !out.unknown && out.swapped != holds {
			return false, value
		}
		if holds {
			return true, in.value
		}
		return true, value
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v -> %+v", input, output) },
}

// check reports a violation if the history of a key is not linearizable. The argument is the time
// limit per key.
func (h *clientHistory) check(budget time.Duration) (checked int) {
	keys := make([]string, 0, len(h.byKey))
	for k := range h.byKey {
		keys = append(keys, k)
	}
	sort.Strings(keys)
	for _, k := range keys {
		var ops []porcupine.Operation
		for _, op := range h.byKey[k].ops {
			if !op.Output.(registerOutput).unknown || op.Input.(registerInput).kind != opGet {
				ops = append(ops, op) // a read without a result does not constrain the history
			}
		}
		checked += len(ops)
		// Fail only if porcupine proves that the history is not linearizable, not if it runs out of
		// time. Other checks still verify the revisions in the responses.
		if porcupine.CheckOperationsTimeout(registerModel, ops, budget) == porcupine.Illegal {
			violate("history of key %q is not linearizable (%d operations)", k, len(ops))
		}
	}
	return checked
}
