package keyschema

import "slices"

// The store keeps no types, so [checker.read] must guess whether 1.2 is a number or text. It sees
// only one key, but other keys can select a rule that needs the other reading. The check of the
// whole document therefore corrects its guesses. The verdict always comes from an ordinary check,
// in which each key has one type.

// maxCorrections limits the rounds of corrections. A corrected key can select other rules, and
// rules that contradict each other would swap the readings of a key forever.
const maxCorrections = 8

// checkDocument returns the failures of the document root. It can swap the readings of its keys.
func (c *checker) checkDocument(root *value) []failure {
	failures := c.check(c.schema.root, root, false).failures
	corrector := *c // with its own budget, so that the search adds no violation of the limits
	for round := 0; round < maxCorrections && len(failures) > 0; round++ {
		if !corrector.correctGuesses(root) {
			break
		}
		remaining := corrector.check(c.schema.root, root, false).failures
		if corrector.exhausted() {
			break
		}
		failures = remaining
	}
	return failures
}

// correctGuesses swaps the readings of the keys for which the schema needs the other one. It
// reports whether there was such a key.
func (c *checker) correctGuesses(root *value) bool {
	c.triesOther = true
	misread := c.check(c.schema.root, root, false).misread
	c.triesOther = false
	swapped := map[*value]bool{}
	for _, v := range misread {
		if !swapped[v] {
			swapped[v] = true
			v.swapReadings()
		}
	}
	root.collectData()
	return len(misread) > 0
}

// checkReadings checks a key against the subschema n. While the checker looks for wrong guesses, it
// uses the other reading of a key whose type n does not allow.
//
// A value that has an allowed type but breaks another rule stays invalid. With a maximum of 10, the
// number 11 must not pass as the text "11".
func (t *visit) checkReadings(n *node, key *value) result {
	r := t.check(n, key, t.certain)
	if !t.triesOther || key.other == nil || !r.needsOtherType(key) {
		return r
	}
	if t.probe(key.path(), key.other) != nil { // the other reading is invalid in every document
		return r
	}
	other := t.check(n, key.other, t.certain)
	if other.needsOtherType(key.other) {
		return r
	}
	other.misread = []*value{key}
	return other
}

func (r *result) needsOtherType(v *value) bool {
	return slices.ContainsFunc(r.failures, func(f failure) bool { return f.at == v && f.otherType })
}

// checkMisreadCondition handles an "if" that is true only with other readings of its keys. These
// readings are used only if they make the value valid, and the current ones do not.
func (t *visit) checkMisreadCondition(condition result) {
	otherwise := t.check(t.n.otherwise, t.v, t.certain)
	then := t.check(t.n.then, t.v, t.certain)
	if !otherwise.failed() || then.failed() {
		t.include(otherwise)
		return
	}
	t.include(condition)
	t.include(then)
}

func (v *value) swapReadings() {
	old := *v
	old.other = nil
	v.replace(v.other)
	v.other = &old
}
