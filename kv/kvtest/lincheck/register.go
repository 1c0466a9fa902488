package lincheck

import (
	"fmt"

	"github.com/anishathalye/porcupine"

	"github.com/concord-kv/concord/kv"
)

// register is the state of a key.
type register struct {
	exists bool
	value  string
	// This is the revision of the key's last change.
	at kv.Revision
	// This flag means that the revision of the last change is only a lower bound.
	loose bool
}

// may(rev) reports whether the key's last change can have happened at the revision rev.
func (r register) may(rev kv.Revision) bool {
	if r.loose {
		return rev > r.at
	}
	return rev == r.at
}

// before reports whether the key's last known change is older than the revision rev. It also
// returns true if rev is 0, which means unknown.
func (r register) before(rev kv.Revision) bool { return rev == 0 || rev > r.at }

// registers returns a porcupine model in which each key is an independent register.
func registers() porcupine.Model {
	m := porcupine.NondeterministicModel{
		Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
			byKey := map[string]int{}
			var out [][]porcupine.Operation
			for _, op := range history {
				key := op.Input.(Operation).Key
				i, ok := byKey[key]
				if !ok {
					i = len(out)
					byKey[key] = i
					out = append(out, nil)
				}
				out[i] = append(out[i], op)
			}
			return out
		},
		Init: func() []any { return []any{register{}} },
		Step: func(state, input, _ any) []any {
			return input.(Operation).step(state.(register))
		},
		DescribeOperation: func(input, _ any) string { return input.(Operation).String() },
		DescribeState:     func(state any) string { return fmt.Sprintf("%+v", state) },
	}
	return m.ToModel()
}

// step returns the possible states of the key after the operation o in the state r. It
// returns none if the result of o is impossible in this state.
func (o Operation) step(r register) []any {
	if o.Unknown {
		return o.stepUnknown(r)
	}
	a := o.Answer
	switch o.Kind {
	case Get:
		switch {
		case a.Done != r.exists, a.Revision != 0 && a.Revision < r.at:
			return nil
		case !a.Done:
			return []any{r}
		case a.Value != r.value, !r.may(a.Mod):
			return nil
		}
		r.at, r.loose = a.Mod, false
		return []any{r}
	case Put:
		if !r.before(a.Revision) {
			return nil
		}
		return []any{o.write(r)}
	case Delete:
		switch {
		case a.Done != r.exists:
			return nil
		case !a.Done:
			return []any{r}
		case !r.before(a.Revision):
			return nil
		}
		return []any{o.remove(r)}
	default:
		if a.Done {
			if !o.matches(r) || !r.before(a.Revision) {
				return nil
			}
			return []any{o.write(r)}
		}
		if o.mustMatch(r) {
			return nil
		}
		return []any{r}
	}
}

func (o Operation) stepUnknown(r register) []any {
	switch o.Kind {
	case Put:
		return []any{o.write(r)}
	case Delete:
		if !r.exists {
			return []any{r}
		}
		return []any{o.remove(r)}
	case Swap:
		var next []any
		if o.matches(r) {
			next = append(next, o.write(r))
		}
		if !o.mustMatch(r) {
			next = append(next, r)
		}
		return next
	}
	return []any{r}
}

// matches reports whether the Swap operation o can succeed when the key has the state r.
func (o Operation) matches(r register) bool {
	if o.Expect == 0 || !r.exists {
		return o.Expect == 0 && !r.exists
	}
	return r.may(o.Expect)
}

// mustMatch reports whether the Swap operation o is certain to succeed when the key has the state
// r.
func (o Operation) mustMatch(r register) bool { return o.matches(r) && !(r.exists && r.loose) }

func (o Operation) write(r register) register {
	return register{exists: true, value: o.Value, at: o.at(r), loose: o.Answer.Revision == 0}
}

func (o Operation) remove(r register) register {
	return register{at: o.at(r), loose: o.Answer.Revision == 0}
}

// at returns the revision at which the operation changed the key, or a lower bound if that is
// unknown.
func (o Operation) at(r register) kv.Revision { return max(o.Answer.Revision, r.at) }
