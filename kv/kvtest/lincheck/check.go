package lincheck

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/concord-kv/concord/kv"
)

// Options configures a check.
type Options struct {
	// Timeout is the time limit of a linearizability check; 0 means 60 s. If the check
	// takes longer, it returns an error.
	Timeout time.Duration
	// Picture is the name of an HTML file to which Check writes a diagram of a history
	// that is not linearizable. If it is empty, Check writes no file.
	Picture string
}

// Check returns nil if the history is linearizable. Otherwise the error lists the
// operations of each key whose history is not linearizable.
func (h *History) Check(o Options) error {
	ops := pinUnknown(h.Operations())
	if err := checkAnswers(ops); err != nil {
		return err
	}
	if err := checkRevisions(ops); err != nil {
		return err
	}
	if o.Timeout == 0 {
		o.Timeout = time.Minute
	}
	model := registers()
	result, info := porcupine.CheckOperationsVerbose(model, toPorcupine(ops), o.Timeout)
	switch result {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return fmt.Errorf("the check of %d operations took longer than the time limit of %v", len(ops), o.Timeout)
	}
	return notLinearizable(model, info, ops, o.Picture)
}

// notLinearizable returns an error that lists the operations on each key whose history is not
// linearizable. Given a file name, it also writes a diagram to that file.
func notLinearizable(model porcupine.Model, info porcupine.LinearizationInfo, ops []Operation, picture string) error {
	var b strings.Builder
	fmt.Fprintf(&b, "not linearizable: %d operations", len(ops))
	for _, part := range partition(ops) {
		if porcupine.CheckOperationsTimeout(model, toPorcupine(part), time.Second) != porcupine.Illegal {
			continue
		}
		fmt.Fprintf(&b, "\nkey %q:", part[0].Key)
		for _, op := range part[max(0, len(part)-100):] {
			fmt.Fprintf(&b, "\n  %v", op)
		}
	}
	if picture != "" {
		f, err := os.Create(picture)
		if err != nil {
			return fmt.Errorf("%s (cannot write the diagram of the operations: %w)", b.String(), err)
		}
		defer f.Close()
		if err := porcupine.Visualize(model, info, f); err != nil {
			return fmt.Errorf("%s (cannot write the diagram of the operations: %w)", b.String(), err)
		}
		fmt.Fprintf(&b, "\npicture: %s", picture)
	}
	return fmt.Errorf("%s", b.String())
}

func toPorcupine(ops []Operation) []porcupine.Operation {
	var out []porcupine.Operation
	for _, op := range ops {
		out = append(out, porcupine.Operation{
			ClientId: op.Client, Input: op, Output: op.Answer, Call: op.Call, Return: op.Return,
		})
	}
	return out
}

func partition(ops []Operation) [][]Operation {
	byKey := map[string][]Operation{}
	var keys []string
	for _, op := range ops {
		if byKey[op.Key] == nil {
			keys = append(keys, op.Key)
		}
		byKey[op.Key] = append(byKey[op.Key], op)
	}
	slices.Sort(keys)
	var out [][]Operation
	for _, key := range keys {
		part := byKey[key]
		slices.SortStableFunc(part, func(a, b Operation) int { return cmp.Compare(a.Call, b.Call) })
		out = append(out, part)
	}
	return out
}

// checkAnswers checks each result on its own.
func checkAnswers(ops []Operation) error {
	for _, op := range ops {
		switch {
		case op.Unknown:
		case op.Return < op.Call:
			return fmt.Errorf("invalid history: the operation returned before it was called: %v", op)
		case op.Kind == Get && op.Answer.Done && op.Answer.Revision != 0 && op.Answer.Mod > op.Answer.Revision:
			return fmt.Errorf("the modification revision of the key is higher than the revision of the result: %v", op)
		}
	}
	return nil
}

// The method changed reports whether the operation o certainly changed its key, at a known
// revision.
func (o Operation) changed() bool {
	return !o.Unknown && o.Answer.Revision != 0 && (o.Kind == Put || o.Kind != Get && o.Answer.Done)
}

// checkRevisions returns an error if the revisions of ops break one of these rules:
//
//   - Each change has its own revision.
//   - If an operation starts after the end of another one, its revision is not
//     lower. If it is a change, its revision is higher.
//   - A read at a revision returns the last known change up to this revision.
func checkRevisions(ops []Operation) error {
	changes := map[kv.Revision]Operation{}
	byKey := map[string][]kv.Revision{}
	for _, op := range ops {
		if !op.changed() {
			continue
		}
		if other, ok := changes[op.Answer.Revision]; ok {
			return fmt.Errorf("two changes have the same revision %d:\n  %v\n  %v", op.Answer.Revision, other, op)
		}
		changes[op.Answer.Revision] = op
		byKey[op.Key] = append(byKey[op.Key], op.Answer.Revision)
	}
	if err := checkRealTime(ops); err != nil {
		return err
	}
	for _, revs := range byKey {
		slices.Sort(revs)
	}
	for _, op := range ops {
		// Check only the reads that found their key (Done) at a known revision. A missing key is no
		// error, because a delete with an unknown outcome may have removed it.
		if op.Kind != Get || !op.Answer.Done || op.Answer.Revision == 0 {
			continue
		}
		revs := byKey[op.Key]
		i, found := slices.BinarySearch(revs, op.Answer.Revision)
		if !found {
			i--
		}
		if i >= 0 && op.Answer.Mod < revs[i] {
			return fmt.Errorf("a read did not return the last change:\n  %v\n  %v", changes[revs[i]], op)
		}
	}
	return nil
}

// checkRealTime returns an error if an operation started after the end of another one,
// but returned a lower revision.
func checkRealTime(ops []Operation) error {
	var known []Operation
	for _, op := range ops {
		if !op.Unknown && op.Answer.Revision != 0 {
			known = append(known, op)
		}
	}
	calls, returns := slices.Clone(known), known
	slices.SortFunc(calls, func(a, b Operation) int { return cmp.Compare(a.Call, b.Call) })
	slices.SortFunc(returns, func(a, b Operation) int { return cmp.Compare(a.Return, b.Return) })
	var latest Operation
	for _, op := range calls {
		for len(returns) > 0 && returns[0].Return < op.Call {
			if returns[0].Answer.Revision >= latest.Answer.Revision {
				latest = returns[0]
			}
			returns = returns[1:]
		}
		low := latest.Answer.Revision
		if op.changed() {
			low++
		}
		if op.Answer.Revision < low {
			return fmt.Errorf("the second operation started after the first ended, but has an older revision:\n  %v\n  %v", latest, op)
		}
	}
	return nil
}

// pinUnknown replaces the unknown outcome of a write if a read proves that the write was executed.
// This is the case if the read returned the value of the write, and no other write of the key has
// this value. The write was then executed before the read returned, at the modification revision of
// the read. Without pinUnknown, each unknown write could be executed at any time until the end of
// the history. The time of the search would be exponential in the number of these writes.
func pinUnknown(ops []Operation) []Operation {
	type written struct{ key, value string }
	writers := map[written]int{}
	for _, op := range ops {
		if op.Kind == Put || op.Kind == Swap {
			writers[written{op.Key, op.Value}]++
		}
	}
	seen := map[written]Operation{}
	for _, op := range ops {
		w := written{op.Key, op.Answer.Value}
		if op.Kind != Get || !op.Answer.Done || writers[w] != 1 {
			continue
		}
		if first, ok := seen[w]; !ok || op.Return < first.Return {
			seen[w] = op
		}
	}
	out := slices.Clone(ops)
	for i := range out {
		op := &out[i]
		read, ok := seen[written{op.Key, op.Value}]
		if !op.Unknown || !ok || op.Kind != Put && op.Kind != Swap {
			continue
		}
		op.Unknown = false
		op.Return = max(read.Return, op.Call)
		op.Answer = Answer{Revision: read.Answer.Mod, Done: true}
	}
	return out
}
